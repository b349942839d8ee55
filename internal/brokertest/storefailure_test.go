package brokertest

import (
	"bytes"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

var errDiskFull = errors.New("no space left on device")

// logLines collects the log of a broker from level Info on.
type logLines struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logLines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

// with returns the lines that contain a text.
func (l *logLines) with(text string) (lines []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.buf.String()) {
		if strings.Contains(line, text) {
			lines = append(lines, line)
		}
	}
	return lines
}

func (l *logLines) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// The QoS 2 message with which a failure of the store is noticed may have been delivered already.
// It is not acknowledged, and its packet identifier remains in use. If the client repeats it, it is
// not delivered again, and it is acknowledged when the store works again [MQTT-4.3.3-10].
func TestFirstUnkeptMessageGoesOutOnce(t *testing.T) {
	for name, v := range map[string]packets.Version{"3.1.1": packets.V311, "5.0": packets.V5} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := &gated{Store: memory.New()}
				b := start(t, shoal.WithStorage(store))
				live := connect(t, b, "live")
				live.Subscribe(2, "t")
				kept, _ := connectWith(t, b, lasting("kept", true))
				kept.Subscribe(2, "t")
				kept.Disconnect()
				again := func(clean bool) *mqtttest.Client {
					c := dial(t, b, v)
					p := lasting("pub", clean)
					if v < packets.V5 {
						p = &packets.Connect{ClientID: "pub", CleanStart: clean}
					}
					c.Connect(p)
					return c
				}
				again(false).Disconnect() // its session lasts
				pub := again(false)
				synctest.Wait()
				store.set(nil, errDiskFull)
				m := &packets.Publish{QoS: 2, PacketID: 9, TopicName: "t", Payload: []byte("first")}
				pub.Send(m)
				live.ExpectPublish("t", "first")
				live.ExpectQuiet()
				pub.ExpectClosed()
				m.Dup = true
				for range 20 { // as clients do
					pub = again(false)
					pub.Send(m)
					pub.ExpectNothing(time.Second)
					pub.Close()
				}
				pub = again(false)
				pub.Send(m)
				live.ExpectNothing(time.Second)
				store.set(nil, nil)
				require.EqualValues(t, 9, mqtttest.Expect[*packets.PubRec](pub).PacketID)
				pub.Send(&packets.PubRel{PacketID: 9})
				pub.Expect(packets.TypePubComp)
				live.ExpectQuiet()
				kept, _ = connectWith(t, b, lasting("kept", false))
				kept.ExpectPublish("t", "first")
				kept.ExpectQuiet()
				require.Equal(t, packets.Success, connect(t, b, "other").Publish(2, "t", "later"))
				live.ExpectPublish("t", "later")
			})
		})
	}
}

// fails makes the store fail, and waits until the broker has noticed it.
func fails(t *testing.T, b *shoal.Broker, store *gated) {
	t.Helper()
	store.set(nil, errDiskFull)
	c, _ := connectWith(t, b, lasting("finds out", true))
	c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: "$share/x/nowhere/of/interest", QoS: 1}}})
	c.Close()
	synctest.Wait()
}

// A message that cannot be stored is refused with a reason and delivered to nobody. Messages that
// need not be stored are delivered.
func TestUnkeptMessagesAreRefusedBeforeTheyGoOut(t *testing.T) {
	for name, tc := range map[string]struct {
		p      packets.Publish
		lasts  bool // the publisher's session does
		refuse bool
	}{
		"QoS 1 for a session that lasts": {
			packets.Publish{QoS: 1, TopicName: "kept"},
			false, true,
		},
		"QoS 2 for a session that lasts": {
			packets.Publish{QoS: 2, TopicName: "kept"},
			false, true,
		},
		"QoS 1 for a group with one": {
			packets.Publish{QoS: 1, TopicName: "group"},
			false, true,
		},
		"QoS 1 retained": {packets.Publish{
			QoS: 1, TopicName: "live",
			Retain: true,
		}, false, true},
		"QoS 2 from a session that lasts": {
			packets.Publish{QoS: 2, TopicName: "live"},
			true, true,
		},
		"QoS 2 from a session that lasts to nobody": {
			packets.Publish{QoS: 2, TopicName: "nobody"},
			true, true,
		},
		"QoS 1 from a session that lasts": {
			packets.Publish{QoS: 1, TopicName: "live"},
			true, false,
		},
		"QoS 2 for a clean session": {
			packets.Publish{QoS: 2, TopicName: "live"},
			false, false,
		},
		"QoS 1 for a subscription of QoS 0": {
			packets.Publish{QoS: 1, TopicName: "zero"},
			false, false,
		},
	} {
		for version, v := range map[string]packets.Version{
			"3.1.1": packets.V311,
			"5.0":   packets.V5,
		} {
			t.Run(name+" "+version, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					store := &gated{Store: memory.New()}
					b := start(t, shoal.WithStorage(store))
					live := connect(t, b, "live")
					live.Subscribe(2, "#")
					kept, _ := connectWith(t, b, lasting("kept", true))
					kept.Subscribe(2, "kept")
					kept.Subscribe(1, "$share/g/group")
					kept.Subscribe(0, "zero")
					pub := dial(t, b, v)
					connect := &packets.Connect{ClientID: "pub", CleanStart: true}
					if tc.lasts {
						connect = lasting("pub", true)
						if v < packets.V5 {
							connect = &packets.Connect{ClientID: "pub"}
						}
					}
					pub.Connect(connect)
					fails(t, b, store)
					p := tc.p
					p.PacketID = 7
					pub.Send(&p)
					if !tc.refuse {
						live.Expect(packets.TypePublish)
						store.set(nil, nil)
						if p.QoS == 1 {
							require.False(t, mqtttest.Expect[*packets.PubAck](pub).ReasonCode.IsError())
						} else {
							require.False(t, mqtttest.Expect[*packets.PubRec](pub).ReasonCode.IsError())
						}
						return
					}
					switch {
					case v < packets.V5:
						pub.ExpectClosed()
					case p.QoS == 1:
						require.Equal(t, packets.ImplementationSpecificError,
							mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
					default:
						require.Equal(t, packets.ImplementationSpecificError,
							mqtttest.Expect[*packets.PubRec](pub).ReasonCode)
					}
					live.ExpectNothing(time.Second)
					kept.ExpectNothing(time.Second)
					require.Equal(t, uint64(1), b.Metrics().Dropped[shoal.DropStoreAway])
					store.set(nil, nil)
					time.Sleep(10 * time.Second)
					live.ExpectQuiet()
					kept.ExpectQuiet()
					list, err := b.Retained("#")
					require.NoError(t, err)
					require.Empty(t, list)
				})
			})
		}
	}
}

// Messages of the program are refused in the same way. A failure causes two log messages, however
// long it lasts.
func TestFailingStoreIsToldOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		log := new(logLines)
		b := start(t, shoal.WithStorage(store), shoal.WithLogger(log.logger()))
		kept, _ := connectWith(t, b, lasting("kept", true))
		kept.Subscribe(1, "t")
		kept.Disconnect()
		synctest.Wait()
		store.set(nil, errDiskFull)
		const refused = 500
		for i := range refused {
			err := b.Publish(t.Context(), shoal.Message{
				TopicName: "t", QoS: packets.QoS(1 + i%2),
				Payload: []byte("x"),
			})
			var e *shoal.Error
			require.ErrorAs(t, err, &e)
			require.Equal(t, packets.ImplementationSpecificError, e.ReasonCode)
			time.Sleep(20 * time.Millisecond)
		}
		require.Len(t, log.with("level=ERROR"), 1)
		require.Len(t, log.with("no space left on device"), 1)
		store.set(nil, nil)
		time.Sleep(5 * time.Second)
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "t", QoS: 1,
			Payload: []byte("last"),
		}))
		lines := log.with("the store works again")
		require.Len(t, lines, 1)
		require.Contains(t, lines[0], "failed_for=")
		require.Contains(t, lines[0], "refused="+strconv.Itoa(refused-1),
			"all but the one on which it was found out")
		kept, _ = connectWith(t, b, lasting("kept", false))
		kept.ExpectPublish("t", "x")
		kept.ExpectPublish("t", "last")
		kept.ExpectQuiet()
	})
}
