package behaviour_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

func cleanStart(p *packets.Connect) { p.CleanStart = true }

func texts(x shoal.Explanation) (all string) {
	for _, f := range x.Findings {
		all += f.Text + "\n"
	}
	return all
}

func TestDropsFollowTheClientID(t *testing.T) {
	everywhere(t, withRules(queueOf(2)), func(t *testing.T, w *operated) {
		began := time.Now().UTC().Format(time.RFC3339)
		want := uint64(0)
		w.absent(0, "c", "t")
		for _, node := range []int{1, 2, 0, 1} {
			w.publish(0, "t", "1", "2", "3", "4", "5")
			want += 3
			time.Sleep(2 * time.Second)
			c := w.connect(node, "c")
			c.ExpectPublish("t", "1")
			c.ExpectPublish("t", "2")
			c.Quiesce()
			synctest.Wait() // the former owner may learn of the move after the CONNACK
			d := w.client(2, "c")
			require.Len(t, d.Drops, 1)
			require.Equal(t, []uint64{want, want}, []uint64{d.Dropped, d.Drops[0].Count})
			require.Equal(t, want, collect(t, w.node(2).Clients(t.Context(), shoal.ClientQuery{}))[0].Dropped)
			x := w.explains(to("c", "t"), "delivered", "queue_full")
			require.Contains(t, texts(x), "since "+began)
			c.Disconnect()
		}
		w.connect(2, "c", cleanStart)
		synctest.Wait()
		require.Equal(t, want, w.client(0, "c").Dropped)
	})
}

func TestExplainSaysWhatACleanStartDiscarded(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		for _, node := range []int{0, 1} {
			w.absent(0, "c", "t", "u")
			w.publish(0, "t", "1", "2", "3")
			time.Sleep(2 * time.Second)
			w.connect(node, "c", cleanStart)
			x := w.explains(to("c", "t"), "not_delivered no_matching_filter")
			require.Contains(t, texts(x), "since "+time.Now().UTC().Format(time.RFC3339))
			require.Contains(t, texts(x), "Clean Start")
			require.Contains(t, texts(x), "3 messages and 2 subscriptions")
		}
		late := w.connect(0, "late", func(p *packets.Connect) {
			p.Properties.SessionExpiryInterval = packets.Some(uint32(2))
		})
		late.Subscribe(1, "t")
		late.Disconnect()
		w.publish(0, "t", "1")
		time.Sleep(3 * time.Second)
		w.explains(to("late", "t"), "not_delivered no_session", "expired", "1 messages")
	})
}

func TestQoS0ForAnAbsentSessionIsCounted(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		w.absent(1, "c", "t", "+")
		w.connect(0, "publisher").Publish(0, "t", "x")
		time.Sleep(time.Second)
		require.Equal(t, map[shoal.DropReason]uint64{shoal.DropOffline: 1}, w.node(1).Metrics().Dropped)
		require.Equal(t, shoal.DropOffline, w.client(2, "c").Drops[0].Reason)
	})
}

func TestCleanClientThatHasGoneCanBeLookedUp(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		w.connect(0, "c", clean).Disconnect()
		time.Sleep(time.Second)
		w.connect(1, "c", clean, user("anna"), func(p *packets.Connect) { p.KeepAlive = 2 })
		synctest.Sleep(5 * time.Second)
		_, err := w.node(2).Client(t.Context(), "c", shoal.ClientOptions{})
		require.ErrorIs(t, err, shoal.ErrNoSession)
		require.ErrorContains(t, err, "Keep Alive")
		w.explains(to("c", "t"), "not_delivered no_session", "Keep Alive")
		d, err := w.node(2).Client(t.Context(), "c", shoal.ClientOptions{Ended: true})
		require.NoError(t, err)
		require.Equal(t, []any{shoal.ClientEnded, "anna", w.name(1)}, []any{d.State, d.User, d.Node})
		require.Contains(t, d.DisconnectReason, "Keep Alive")
		_, err = w.node(2).Client(t.Context(), "never", shoal.ClientOptions{Ended: true})
		require.ErrorIs(t, err, shoal.ErrNoSession)
	})
}

// attributed lets a user read below the attribute "tenant" of its principal.
type attributed struct{}

func (attributed) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "anna", Attributes: map[string]string{"tenant": "acme"}}, nil
}

func (attributed) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if tenant := r.Principal.Attributes["tenant"]; tenant == "" || !strings.HasPrefix(r.Topic, tenant) {
		return errors.New("no rule allows it")
	}
	return nil
}

func TestExplainKnowsTheRightsOfAnAbsentUser(t *testing.T) {
	options := func() []shoal.Option { return []shoal.Option{shoal.WithAuthenticator(attributed{})} }
	everywhere(t, options, func(t *testing.T, w *operated) {
		w.absent(1, "c", "acme/a")
		w.explains(to("c", "acme/a"), "queued offline")
		w.explains(to("c", "acme/b"), "not_delivered no_matching_filter")
		w.explains(to("c", "other"), "not_delivered subscribe_denied")
		w.fail(1) // only the name of the principal is stored
		w.explains(to("c", "acme/a"), "queued offline")
		w.explains(to("c", "acme/b"), "not_delivered no_matching_filter")
		r := to("c", "acme/a")
		r.Publisher = "c"
		w.explains(r, "maybe publish_denied", "not checked")
	})
}

func TestQueueThatIsFullByBytes(t *testing.T) {
	limits := shoal.WithLimits(shoal.Limits{QueuedBytes: 10_000})
	everywhere(t, withRules(limits), func(t *testing.T, w *operated) {
		w.absent(1, "c", "t")
		w.publish(0, "t", slices.Repeat([]string{strings.Repeat("x", 2000)}, 6)...)
		r := to("c", "t")
		w.explains(r, "not_delivered queue_full", "2000 bytes")
		r.PayloadSize = 2000
		w.explains(r, "not_delivered queue_full")
		r.PayloadSize = 10
		w.explains(r, "queued offline")
		require.InDelta(t, 0.9, w.node(1).Metrics().FullestQueue, 0.1)
	})
}
