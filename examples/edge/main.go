// Command edge runs a site and its cloud, and shows that an outage loses no reading.
//
//	go run ./examples/edge
//
// The site's broker keeps readings on its disk while the cloud is down, even across a restart. When
// the cloud is back, an alarm overtakes the backlog, and each reading is stored once, with the time
// at which the site got it. In production, newSite and newCloud are two programs.
package main

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// newSite returns the broker of a gateway. Devices publish to it whether the cloud is up or not.
func newSite(dir, cloud string, password []byte) (*shoal.Broker, error) {
	uplink := mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + cloud}, // use mqtts:// or wss:// across a network
		ClientID:  "site-7", UserName: "site-7", Password: password,
		Out: []mqtt.Rule{
			{Filter: "alarms/#", RemotePrefix: "site-7/", Priority: mqtt.Urgent},
			{Filter: "sensors/#", RemotePrefix: "site-7/"},
		},
	})
	return shoal.New(shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithAnonymous(),
		shoal.WithStorage(disk.Open(filepath.Join(dir, "site"))), shoal.WithBridge(uplink))
}

// newCloud returns a broker that passes the messages of all sites to the function store. Add
// shoal.WithCluster in place of the storage to make it a cluster.
func newCloud(dir, address string, password []byte,
	store func(context.Context, shoal.Message) error,
) (*shoal.Broker, error) {
	return shoal.New(shoal.WithListen("tcp://"+address),
		shoal.WithAuthenticator(sites{"site-7": password}),
		shoal.WithStorage(disk.Open(filepath.Join(dir, "cloud"))),
		shoal.WithSubscription("store", []string{"+/sensors/#", "+/alarms/#"}, store))
}

// sites has the password of each site. examples/auth also confines each user to its own topics.
type sites map[string][]byte

// Authenticate implements shoal.Authenticator.
func (s sites) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if want, known := s[c.UserName]; !known || subtle.ConstantTimeCompare(c.Password, want) != 1 {
		return nil, &shoal.Error{ReasonCode: packets.BadUserNameOrPassword}
	}
	return &shoal.Principal{Name: c.UserName}, nil
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Stdout, 200*time.Millisecond)
	stop()
	if err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// demo goes through an outage. After its first error, its steps do nothing.
type demo struct {
	err         error
	site, cloud *shoal.Broker
	out         *log.Logger
	seen        map[[16]byte]bool // a table would have the ID as its primary key
	stored      chan struct{}
}

func run(ctx context.Context, out io.Writer, interval time.Duration) error {
	dir, err := os.MkdirTemp("", "shoal-edge")
	if err != nil {
		return err
	}
	d := &demo{out: log.New(out, "", 0), seen: map[[16]byte]bool{}, stored: make(chan struct{}, 100)}
	address, password := "127.0.0.1:0", []byte(rand.Text())
	startCloud := func() (*shoal.Broker, error) { return newCloud(dir, address, password, d.store) }
	startSite := func() (*shoal.Broker, error) { return newSite(dir, address, password) }
	readings := 0
	measure := func(n int) {
		for range n {
			readings++
			d.publish(ctx, "sensors/boiler", fmt.Sprint(60+readings, " °C"))
			time.Sleep(interval)
		}
	}

	d.cloud = d.start(ctx, startCloud)
	if d.err == nil {
		address = d.cloud.Addrs()[0].String()
	}
	d.site = d.start(ctx, startSite)
	measure(3)
	d.await(ctx, 3)

	d.out.Print("The cloud goes down. The site accepts 12 readings and an alarm, and restarts.")
	d.stop(ctx, d.cloud)
	measure(12)
	d.publish(ctx, "alarms/boiler", "too hot")
	d.stop(ctx, d.site)
	d.site = d.start(ctx, startSite)

	d.out.Print("The cloud is back.")
	d.cloud = d.start(ctx, startCloud)
	d.await(ctx, 13)
	d.stop(ctx, d.site)
	d.stop(ctx, d.cloud)
	return errors.Join(d.err, os.RemoveAll(dir))
}

// store prints each message once. A site resends what was in flight when the link broke, but a
// duplicate has the same ID.
func (d *demo) store(_ context.Context, m shoal.Message) error {
	if !d.seen[m.ID()] {
		d.seen[m.ID()] = true
		d.out.Printf("  %s  %-21s  %-7s  from %s, %.1f s late", m.Created().Format("15:04:05.0"),
			m.TopicName, m.Payload, m.User, m.Time().Sub(m.Created()).Abs().Seconds())
		d.stored <- struct{}{}
	}
	return nil
}

func (d *demo) start(ctx context.Context, create func() (*shoal.Broker, error)) (b *shoal.Broker) {
	if d.err == nil {
		b, d.err = create()
	}
	if d.err == nil {
		d.err = b.Start(ctx)
	}
	return b
}

func (d *demo) stop(ctx context.Context, b *shoal.Broker) {
	if b != nil {
		d.err = errors.Join(d.err, b.Shutdown(context.WithoutCancel(ctx)))
	}
}

// publish does what a device at the site would do. It returns when the site's disk has the message.
func (d *demo) publish(ctx context.Context, topic, payload string) {
	if d.err == nil {
		m := shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: 1}
		d.err = d.site.Publish(ctx, m)
	}
}

// await waits until the cloud has stored n more messages.
func (d *demo) await(ctx context.Context, n int) {
	for ; n > 0 && d.err == nil; n-- {
		select {
		case <-d.stored:
		case <-ctx.Done():
			d.err = ctx.Err()
		}
	}
}
