package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/table"
)

// taking is one backup on the node that writes it.
type taking struct {
	*Service
	number  uint64
	nodes   []string // that were asked to open their parts
	index   uint64   // the membership index at that time
	out     *writer
	records []table.Record // of the tables
	// session is the last one that was written, with the number of its last entry so far in After.
	session *fsm.SessionCopy
}

const (
	// sessionsAtOnce is the number of ClientIDs in one request.
	sessionsAtOnce = 500
	// retryInterval is the pause before a node is asked again.
	retryInterval = 50 * time.Millisecond
)

var errMembersChanged = errors.New("a node has failed, left or joined meanwhile")

// Take writes a backup to w. After an error, w lacks the last record.
func (s *Service) Take(ctx context.Context, w io.Writer, progress func(Summary)) (Summary, error) {
	if err := s.b.AwaitRunning(ctx); err != nil {
		return Summary{}, err
	}
	t := &taking{Service: s, number: rand.Uint64()}
	err := t.run(ctx, func() *writer {
		out := newWriter(w, s.level(), s.b.Clock().Show(s.b.Nano()), progress)
		out.correction = s.b.Clock().Correction()
		return out
	})
	if err != nil {
		return Summary{}, fmt.Errorf("shoal: the backup is not complete; take it again: %w", err)
	}
	return t.out.Summary, nil
}

// level returns the format level of a backup. During a rolling upgrade it is that of the cluster,
// so that the earlier release can restore the backup too.
func (s *Service) level() int {
	if s.cl == nil {
		return release.FormatLevel
	}
	return min(s.cl.Level(), release.FormatLevel)
}

func (t *taking) run(ctx context.Context, begin func() *writer) error {
	defer t.closeParts(ctx)
	if err := t.openParts(ctx); err != nil {
		return err
	}
	var keepers sync.WaitGroup
	defer keepers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, node := range t.nodes {
		keepers.Go(func() {
			for syncx.Sleep(ctx, keepInterval) {
				_, _ = t.ask(ctx, node, newRequest(askKeep, t.number)) // later requests fail too
			}
		})
	}
	// From now on, no message of a group can get into a session that is missing in this list.
	if err := t.catchUp(ctx); err != nil {
		return err
	}
	// The tables come before the sessions, since a message may go from a table to a session.
	t.records = t.copyTables()
	t.out = begin()
	ids := t.b.ClientIDs(false)
	if err := t.writeShared(ctx); err != nil {
		return err
	}
	if err := t.writeSessions(ctx, ids); err != nil {
		return err
	}
	for _, node := range t.nodes {
		if _, err := t.writePages(ctx, node, newRequest(askGroups, t.number)); err != nil {
			return err
		}
	}
	if err := t.catchUp(ctx); err != nil {
		return err
	}
	if t.membershipIndex() != t.index {
		return errMembersChanged
	}
	return t.out.finish()
}

func (t *taking) membershipIndex() uint64 {
	if t.cl == nil {
		return 0
	}
	return t.cl.State().MembershipIndex()
}

// openParts makes all nodes take part. It tries again for a while, since a node may have failed
// that is not evicted yet.
func (t *taking) openParts(ctx context.Context) error {
	if t.cl == nil {
		t.nodes = []string{""}
		return t.open(t.number)
	}
	for began := time.Now(); ; {
		if err := t.catchUp(ctx); err != nil {
			return err
		}
		t.index = t.membershipIndex()
		t.nodes = append(t.cl.OtherMembers(), t.cl.Name())
		err := errors.Join(t.askAll(ctx, askOpen)...)
		if err == nil || time.Since(began) > requestTimeout || !syncx.Sleep(ctx, 10*retryInterval) {
			return err
		}
	}
}

// closeParts does not wait long for a node: that ends its part by itself, after partTimeout.
func (t *taking) closeParts(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	t.askAll(ctx, askClose)
}

func (t *taking) askAll(ctx context.Context, kind byte) []error {
	results := make([]error, len(t.nodes))
	var wg sync.WaitGroup
	for i, node := range t.nodes {
		wg.Go(func() { _, results[i] = t.ask(ctx, node, newRequest(kind, t.number)) })
	}
	wg.Wait()
	return results
}

// maxOrigin is the largest size of the text in a record of kindOrigin.
const maxOrigin = 4096

// origin describes this broker, so that an operator can tell it from others.
func (t *taking) origin() string {
	text := "a single broker"
	if t.cl != nil {
		nodes := slices.Sorted(slices.Values(t.nodes))
		text = fmt.Sprintf("node %s of the cluster of %.300s", t.cl.Name(), strings.Join(nodes, ", "))
	}
	if host, err := os.Hostname(); err == nil {
		text += ", on the host " + host
	}
	if listeners := t.b.Listeners().Names(); len(listeners) > 0 {
		text += ", listening on " + strings.Join(listeners, ", ")
	}
	return fmt.Sprintf("%.*s", maxOrigin/utf8.UTFMax, text)
}

// writeShared writes what all nodes have: tables, bans, wills and retained messages.
func (t *taking) writeShared(ctx context.Context) error {
	if err := t.out.write(originRecord(t.origin())); err != nil {
		return err
	}
	for _, r := range t.records {
		if err := errors.Join(ctx.Err(), t.out.write(r.Append([]byte{kindTable}))); err != nil {
			return err
		}
	}
	for _, ban := range t.b.Bans().InEffect() {
		if err := t.out.write(bans.Append([]byte{kindBan}, &ban)); err != nil {
			return err
		}
	}
	for _, w := range t.b.CopyWills() {
		if err := t.out.write(willRecord(w)); err != nil {
			return err
		}
	}
	for _, m := range t.b.RetainedStore().All {
		if m.Expired(t.b.Nano()) {
			continue
		}
		if err := errors.Join(ctx.Err(), t.out.write(retainedRecord(m))); err != nil {
			return err
		}
	}
	return nil
}

// writeSessions writes those of the sessions that still exist, wherever they are by then.
func (t *taking) writeSessions(ctx context.Context, ids []string) error {
	slices.Sort(ids)
	for advanced := time.Now(); ; {
		var again []string
		for some := range slices.Chunk(ids, sessionsAtOnce) {
			elsewhere, err := t.writeFromOwners(ctx, some)
			if err != nil {
				return err
			}
			again = append(again, elsewhere...)
		}
		switch {
		case len(again) == 0:
			return nil
		case len(again) < len(ids):
			advanced = time.Now()
		case time.Since(advanced) > requestTimeout:
			return fmt.Errorf("no node has had the whole session %q for %v", again[0], requestTimeout)
		}
		ids = again
		if !syncx.Sleep(ctx, retryInterval) {
			return ctx.Err()
		}
	}
}

// writeFromOwners asks the owner nodes for sessions, and returns those that they no longer have.
func (t *taking) writeFromOwners(ctx context.Context, ids []string) (again []string, err error) {
	requests := make(map[string][]byte)
	for _, id := range ids {
		node, exists := t.ownerOf(id)
		if !exists {
			continue
		}
		if requests[node] == nil {
			requests[node] = newRequest(askSessions, t.number)
		}
		requests[node] = codec.AppendString(requests[node], id)
	}
	for node, request := range requests {
		elsewhere, err := t.writePages(ctx, node, request)
		if err != nil {
			return nil, err
		}
		again = append(again, elsewhere...)
	}
	return again, nil
}

// writePages writes the records of all pages of an answer. It never repeats a request, since the
// node may have handled it.
func (t *taking) writePages(ctx context.Context, node string,
	request []byte,
) (elsewhere []string, err error) {
	for more := true; more; request = newRequest(askMore, t.number) {
		p, err := t.writePage(ctx, node, request)
		if err != nil {
			return nil, err
		}
		for _, id := range p.elsewhere {
			if t.session == nil || id != t.session.ClientID {
				elsewhere = append(elsewhere, id)
			} else if err := t.writeRest(ctx); err != nil {
				return nil, err
			}
		}
		more = p.more
	}
	return elsewhere, nil
}

func (t *taking) writePage(ctx context.Context, node string, request []byte) (p page, err error) {
	if t.membershipIndex() != t.index {
		return p, errMembersChanged
	}
	answer, err := t.ask(ctx, node, request)
	if err := errors.Join(err, ctx.Err()); err != nil {
		return p, err
	}
	p, err = decodePage(answer)
	if err != nil {
		return p, err
	}
	for _, rec := range p.records {
		r := codec.NewReader(rec[1:])
		if rec[0] == kindSession {
			t.session = readSession(r)
		} else if rec[0] == kindEntry && t.session != nil {
			t.session.After = record.ReadEntryHead(r).Seq
		}
		if err := t.out.write(rec); err != nil {
			return p, err
		}
	}
	return p, nil
}

// writeRest writes the remaining entries of the last session, which has moved.
func (t *taking) writeRest(ctx context.Context) error {
	c := t.session
	for advanced := time.Now(); time.Since(advanced) < requestTimeout; {
		node, exists := t.ownerOf(c.ClientID)
		if !exists {
			return nil
		}
		switch p, err := t.writePage(ctx, node, restRequest(c.ClientID, c.After, c.Last)); {
		case err != nil:
			return err
		case len(p.elsewhere) > 0:
			syncx.Sleep(ctx, retryInterval) // the next request fails if ctx has ended
		case !p.more:
			return nil
		default:
			advanced = time.Now()
		}
	}
	return fmt.Errorf("no node has had the whole session %q for %v", c.ClientID, requestTimeout)
}
