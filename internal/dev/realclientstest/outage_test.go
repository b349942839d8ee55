//go:build integration

package realclientstest

import (
	"context"
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/paho"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/storage/disk"
)

const (
	outageQueue    = 40
	outageMessages = 120
	// outagePause is the time between two messages. A full queue still takes a burst.
	outagePause = 10 * time.Millisecond
	// outageKeepAlive is in seconds. The scripts have the same, which is mosquitto's minimum.
	outageKeepAlive = 5
	outageLength    = 3*outageKeepAlive*time.Second + time.Second
)

// device is a client with a persistent session, a short Keep Alive and a will for "wills", and
// otherwise with the defaults of its library.
type device interface {
	require(t *testing.T)
	// report publishes the numbers below outageMessages to "readings" at QoS 1, and returns those
	// that the library has told are sent. The ClientID is "device".
	report(t *testing.T, address string) (sent []string)
}

// outage is a consumer that takes nothing until outageLength after the first refusal.
type outage struct {
	over         chan struct{}
	start, end   func()
	hasRefused   atomic.Bool
	interruption atomic.Value // a string, for a will or a connection that has ended without a DISCONNECT
	handled      sync.Map     // by payload
}

func (o *outage) Disconnected(e shoal.DisconnectedEvent) {
	if e.ReasonCode.IsError() {
		o.interruption.Store(fmt.Sprint(e.ReasonCode, ": ", e.Err))
	}
}

func (o *outage) MessageDropped(e shoal.DroppedEvent) {
	if e.Reason == shoal.DropBacklogFull && !o.hasRefused.Swap(true) {
		o.start()
	}
}

func (o *outage) noteWill(context.Context, shoal.Message) error {
	o.interruption.CompareAndSwap(nil, "a will")
	return nil
}

func (o *outage) handle(ctx context.Context, m shoal.Message) error {
	select {
	case <-o.over:
		o.handled.Store(string(m.Payload), true)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// throughOutage lets a device report during an outage, which ends with the device at the latest.
// lost has the messages that count as sent and never arrive.
func throughOutage(t *testing.T, d device, opts ...shoal.Option) (o *outage, sent, lost []string) {
	t.Helper()
	d.require(t)
	o = &outage{over: make(chan struct{})}
	o.end = sync.OnceFunc(func() { close(o.over) })
	o.start = func() { time.AfterFunc(outageLength, o.end) }
	b, err := shoal.New(append(opts, shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithAnonymous(),
		shoal.WithStorage(disk.Open(filepath.Join(t.TempDir(), "mqtt.db"), disk.WithNoSync())),
		shoal.WithLimits(shoal.Limits{QueuedMessages: outageQueue}), shoal.WithHook(o),
		shoal.WithSubscription("wills", []string{"wills"}, o.noteWill),
		shoal.WithSubscription("database", []string{"readings"}, o.handle))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer func() { o.end(); assert.NoError(t, b.Shutdown(t.Context())) }()
	require.NoError(t, b.Ready(t.Context()))

	sent = d.report(t, b.Addrs()[0].String())
	o.end()
	require.Eventually(t, func() bool { // the queue keeps the order
		_ = b.Publish(t.Context(), shoal.Message{TopicName: "readings", QoS: 1, Payload: []byte("last")})
		_, isEmpty := o.handled.Load("last")
		return isEmpty && b.Metrics().ConnectionsOpen == 0 // or Shutdown would end the last one
	}, patience, 50*time.Millisecond)
	lost = slices.DeleteFunc(slices.Clone(sent), func(payload string) bool {
		_, ok := o.handled.Load(payload)
		return ok
	})
	return o, sent, lost
}

func TestDevicesStayConnectedInAnOutage(t *testing.T) {
	t.Parallel()
	for name, d := range longtest.Cases(t, map[string]device{
		"autopaho":          paho5{},
		"paho.mqtt.golang":  paho3{},
		"paho_python_3.1.1": python("4"),
		"paho_python_5":     python("5"),
		"paho_java_3.1.1":   java("4"),
		"paho_java_5":       java("5"),
		"mqttjs_3.1.1":      javaScript("4"),
		"mqttjs_5":          javaScript("5"),
		"mosquitto_3.1.1":   mosquitto{version: "311"},
		"mosquitto_5":       mosquitto{version: "5"},
	}, "autopaho", "paho.mqtt.golang", "paho_python_5") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o, sent, lost := throughOutage(t, d)
			t.Logf("the library reports %d of %d messages as sent", len(sent), outageMessages)
			require.True(t, o.hasRefused.Load(), "the outage was longer than the queue")
			require.Empty(t, lost)
			require.Nil(t, o.interruption.Load())
			require.Contains(t, sent, strconv.Itoa(outageMessages-1), "the device goes on")
		})
	}
}

// These settings are no defaults, because the same devices lose messages with them.
func TestSettingsThatLoseInAnOutage(t *testing.T) {
	longtest.Only(t, "each setting needs an outage in real time")
	t.Parallel()
	for name, option := range map[string]shoal.Option{
		"drop-when-full": shoal.WithDropWhenFull("database"),
		"refusal-codes":  shoal.WithRefusalCodes(),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, _, lost := throughOutage(t, python("5"), option)
			require.NotEmpty(t, lost)
		})
	}
}

// reportEach calls publish for each number, and returns those for which the result of publish has
// then returned nil.
func reportEach(publish func(payload string) (wait func() error)) (sent []string) {
	var waits []func() error
	for i := range outageMessages {
		waits = append(waits, publish(strconv.Itoa(i)))
		time.Sleep(outagePause)
	}
	for i, wait := range waits {
		if wait() == nil {
			sent = append(sent, strconv.Itoa(i))
		}
	}
	return sent
}

func (paho5) report(t *testing.T, address string) []string {
	ctx, cancel := context.WithTimeout(t.Context(), patience+outageLength)
	defer cancel()
	c, err := autopaho.NewConnection(ctx, autopaho.ClientConfig{
		ServerUrls: []*url.URL{{Scheme: "mqtt", Host: address}}, SessionExpiryInterval: 600,
		KeepAlive: outageKeepAlive, WillMessage: &paho.WillMessage{Topic: "wills", QoS: 1},
		ClientConfig: paho.ClientConfig{ClientID: "device"},
	})
	require.NoError(t, err)
	defer func() { assert.NoError(t, c.Disconnect(t.Context())) }()
	return reportEach(func(payload string) func() error {
		require.NoError(t, c.AwaitConnection(ctx))
		_, err := c.Publish(ctx, &paho.Publish{Topic: "readings", QoS: 1, Payload: []byte(payload)})
		return func() error { return err }
	})
}

func (paho3) report(t *testing.T, address string) []string {
	c := mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tcp://"+address).SetClientID("device").
		SetCleanSession(false).SetKeepAlive(outageKeepAlive*time.Second).
		SetWill("wills", "gone", 1, false))
	settled(t, c.Connect())
	defer c.Disconnect(1000)
	return reportEach(func(payload string) func() error {
		token := c.Publish("readings", 1, false, payload)
		return func() error {
			require.True(t, token.WaitTimeout(patience+outageLength), "no answer for %s", payload)
			return token.Error()
		}
	})
}

// report runs mosquitto_pub for each message, as a script does, which learns only the exit status.
func (k mosquitto) report(t *testing.T, address string) []string {
	host, port := hostPort(t, address)
	ctx, cancel := context.WithTimeout(t.Context(), patience+outageLength)
	defer cancel()
	return reportEach(func(payload string) func() error {
		err := exec.CommandContext(ctx, "mosquitto_pub", "-h", host, "-p", port, "-V", k.version,
			"-k", strconv.Itoa(outageKeepAlive), "--will-topic", "wills", "--will-qos", "1",
			"-i", "device", "-c", "-q", "1", "-t", "readings", "-m", payload).Run()
		return func() error { return err }
	})
}

func (k script) report(t *testing.T, address string) []string {
	host, port := hostPort(t, address)
	cmd := k.command(t, filepath.Join("testdata", k.file), "report", host, port, k.version,
		strconv.Itoa(outageMessages), strconv.FormatInt(outagePause.Milliseconds(), 10))
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	require.NoError(t, cmd.Start())
	defer time.AfterFunc(2*patience+outageLength, func() { _ = cmd.Process.Kill() }).Stop()
	err := cmd.Wait()
	sent := strings.Fields(stdout.String())
	require.NoError(t, err, "after %d messages: %s", len(sent), &stderr)
	return sent
}
