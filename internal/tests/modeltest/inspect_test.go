package modeltest_test

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"time"

	"github.com/shoalmq/shoal"
)

// inspect looks at an offline client.
func (r *run) inspect(s step) {
	r.heal()
	r.waitUntil(r.model.NextFaultAt)
	r.waitUntil(r.model.WillsDoneAt)
	r.sleep(time.Second) // the list has moved what it has no room for
	r.settle()
	if r.conns[s.Client] != nil {
		return
	}
	ctx, b, id := r.t.Context(), r.system.broker(r.system.serving(s.Node)), r.brokerID(s.Client)
	before := r.countedDrops()
	if _, err := b.Client(ctx, id, shoal.ClientOptions{}); errors.Is(err, shoal.ErrNoSession) {
		r.check(r.model.Inspected(s.Client, 0))
		return
	}
	_, err := b.Explain(ctx, shoal.ExplainRequest{ClientID: id, Topic: r.brokerFilter(s.Client, "t/0")})
	r.check(err)
	_, err = b.Backup(ctx, io.Discard, shoal.BackupOptions{})
	r.check(err)
	listed, expiring := 0, 0
	for m, err := range b.QueuedMessages(ctx, shoal.QueueQuery{ClientID: id}) {
		r.check(err)
		listed++
		if !m.ExpiresAt.IsZero() {
			expiring++
		}
	}
	r.log(time.Now(), "the operator sees %d messages for %s", listed, s.Client)
	r.check(r.model.Inspected(s.Client, listed))
	if after := r.countedDrops(); !maps.Equal(before, after) {
		r.check(fmt.Errorf("a look has changed the drops from %v to %v", before, after))
	}
	if !s.Clean {
		return
	}
	r.connect(step{Do: "connect", Client: s.Client, Node: s.Node, Clean: true})
	r.settle()
	r.sleep(time.Second)
	ended := int(r.countedDrops()[shoal.DropSessionEnded] - before[shoal.DropSessionEnded])
	// The list may have more for a client than its queue has space for.
	if ended < listed-expiring || ended > listed && r.options.QueuedMessages == 0 {
		r.check(fmt.Errorf("%s had %d messages, and its end has dropped %d", s.Client, listed, ended))
	}
}

// countedDrops returns the drops of all nodes, except for those that time alone causes.
func (r *run) countedDrops() map[shoal.DropReason]uint64 {
	drops := make(map[shoal.DropReason]uint64)
	counted := make(map[*shoal.Broker]bool)
	for node := range 3 {
		if b := r.system.broker(r.system.serving(node)); !counted[b] {
			counted[b] = true
			for reason, n := range b.Metrics().Dropped {
				drops[reason] += n
			}
		}
	}
	delete(drops, shoal.DropExpired)
	return drops
}
