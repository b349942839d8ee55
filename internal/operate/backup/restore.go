package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// ErrNotEmpty is shoal.ErrNotEmpty.
var ErrNotEmpty = errors.New("shoal: a backup can be restored only into an empty broker")

var errNoMemory = errors.New("shoal: the backup does not fit into the memory limit of this " +
	"broker; raise the limit, or use a store that keeps queues on disk")

// RestoreOptions has fields of shoal.BackupOptions, which has the documentation.
type RestoreOptions struct {
	Progress     func(Summary)
	TempDir      string
	Tables       []string
	Replace      bool
	KeepSessions bool
	// Inspector reaches the sessions of all nodes. Replace and streams need it.
	Inspector *inspect.Inspector
}

// takes reports whether the restore is about the table of a record.
func (o *RestoreOptions) takes(r table.Record) bool {
	name, _ := r.Split()
	return name != inventory.RestoreTable && (len(o.Tables) == 0 || slices.Contains(o.Tables, name))
}

// markKeys returns the keys of the restore in inventory.RestoreTable.
func (o *RestoreOptions) markKeys() []string {
	if len(o.Tables) == 0 {
		return []string{"*"}
	}
	return slices.Compact(slices.Sorted(slices.Values(o.Tables)))
}

func (o *RestoreOptions) check() error {
	if o.Replace && o.KeepSessions {
		return fmt.Errorf("%w: Replace and KeepSessions exclude each other", errs.ErrInvalidArgument)
	}
	if o.Tables != nil && len(o.Tables) == 0 {
		return fmt.Errorf("%w: Tables is empty; name a table, or leave it nil to restore everything",
			errs.ErrInvalidArgument)
	}
	for _, name := range o.Tables {
		if err := table.CheckName(name); err != nil {
			return err
		}
	}
	return nil
}

// Restore reads a backup, and adds its contents to the broker. Unless r can be read twice, it is
// copied to a temporary file.
func (s *Service) Restore(ctx context.Context, r io.Reader, o *RestoreOptions) (Summary, error) {
	if err := o.check(); err != nil {
		return Summary{}, err
	}
	if !s.setRestoring(true) {
		return Summary{}, fmt.Errorf("%w: another backup is being restored", ErrNotEmpty)
	}
	defer s.setRestoring(false)
	if len(o.Tables) > 0 {
		return s.restoreTables(ctx, r, o)
	}
	c := new(contents)
	if err := s.checkBroker(ctx, c, o); err != nil { // before a long upload, and again after it
		return Summary{}, err
	}
	in, err := newSource(r, o.TempDir)
	if err != nil {
		return Summary{}, err
	}
	defer in.close()
	f, err := c.read(in, o.Progress, func() error {
		if !s.fits(c) {
			return errNoMemory
		}
		return ctx.Err()
	})
	if err != nil {
		return Summary{}, cmp.Or(in.failed, err)
	}
	if f.level > uint64(s.level()) { // the nodes of the earlier release could not read its messages
		return Summary{}, errs.Invalidf("shoal: nothing was restored: the backup has format level "+
			"%d, and the cluster has %d; upgrade all nodes first", f.level, s.level())
	}
	c.correction = s.b.Clock().Correction()
	for _, t := range c.sessions {
		shiftSession(t.SessionCopy, -c.correction)
		t.stored, err = s.b.ToStored(t.SessionCopy)
		if err != nil {
			return Summary{}, fmt.Errorf("shoal: nothing was restored: %w", err)
		}
	}
	for _, m := range c.retained {
		shiftMessage(m, -c.correction)
	}
	resume, err := s.pauseClients(ctx)
	defer resume()
	if err != nil {
		return Summary{}, err
	}
	changes, others := s.planTables(c.records, o)
	err = errors.Join(s.checkTables(ctx, changes), s.checkBroker(ctx, c, o), ctx.Err())
	if err != nil {
		return Summary{}, err
	}
	f.Resumed = s.resumedBy(changes)
	// It is of no use to stop halfway, so ctx counts no more.
	s.markUnfinished(&f.Summary, o)
	report := func() { f.report(false) }
	if o.Replace {
		err = s.empty(o.Inspector, c, &others)
	}
	if err == nil {
		err = s.newQueues(c, in.again, report).apply(changes)
	}
	if w := s.b.StoreWriter(kv.SpaceSessions); err != nil && w != nil && w.OutOfSpace() {
		err = in.diskFull(err)
	}
	f.Others = others.String()
	return s.finish(&f.Summary, o, err)
}

// restoreTables is Restore for some tables, and nothing else.
func (s *Service) restoreTables(ctx context.Context, r io.Reader, o *RestoreOptions,
) (Summary, error) {
	var records []table.Record
	var taken counter
	c := new(contents)
	f, err := c.read(r, o.Progress, func() error {
		for _, record := range c.records {
			if o.takes(record) {
				records = append(records, record)
				taken.countRecord(record)
			}
		}
		c.forget()
		if s.b.IsOutOfMemory() {
			return errNoMemory
		}
		return ctx.Err()
	})
	if err == nil {
		err = s.catchUp(ctx)
	}
	if err != nil {
		return Summary{}, err
	}
	changes, others := s.planTables(records, o)
	if err := errors.Join(s.checkTables(ctx, changes), ctx.Err()); err != nil {
		return Summary{}, err
	}
	taken.Began = f.Began
	taken.Origin = f.Origin
	taken.Bytes = f.Bytes
	taken.Resumed = s.resumedBy(changes)
	taken.Names, taken.Others = taken.names.String(), others.String()
	s.markUnfinished(&taken.Summary, o)
	return s.finish(&taken.Summary, o, s.restoreRecords(changes, func() { f.report(false) }))
}

// planTables returns the changes that restore records, and what the broker has besides them.
func (s *Service) planTables(records []table.Record, o *RestoreOptions,
) (changes []tableChange, others names) {
	besides := s.otherRecords(records, o)
	for _, r := range besides {
		others.addRecord(r)
	}
	if !o.Replace {
		besides = nil
	}
	return changesOf(records, besides), others
}

// finish ends a restore that has started to change the broker, and returns its result.
func (s *Service) finish(done *Summary, o *RestoreOptions, err error) (Summary, error) {
	if done.Resumed != "" { // also after an error, because a second restore would find them active
		s.b.Logger().Warn("the restore makes tenants active that were suspended or deleted; suspend "+
			"or delete them again to keep their clients out", "tenants", done.Resumed)
	}
	if err == nil {
		err = s.markFinished(o)
	}
	if err != nil {
		s.b.Logger().Error("only a part of a backup was restored", "began", done.Began, "error", err)
		return Summary{}, fmt.Errorf("shoal: only a part of the backup was restored; restore it "+
			"again with --replace, or into an empty broker: %w", err)
	}
	s.b.Logger().Info("a backup was restored", "began", done.Began, "origin", done.Origin,
		"sessions", done.Sessions, "messages", done.Messages, "retained", done.Retained,
		"bans", done.Bans, "records", done.Records, "others", done.Others, "others_deleted", o.Replace)
	return *done, nil
}

// checkBroker returns an error if the sessions of c cannot be restored as o says. It leaves out
// those that are not to be.
func (s *Service) checkBroker(ctx context.Context, c *contents, o *RestoreOptions) error {
	switch err := s.catchUp(ctx); {
	case err != nil:
		return err
	case o.Replace:
		return nil
	case o.KeepSessions:
		s.leaveOutExisting(c)
		return nil
	}
	if err := s.checkEmpty(c); err != nil {
		return err
	}
	return checkStreams(ctx, o.Inspector, c)
}

// fits reports whether the broker's memory limit allows what has been read so far.
func (s *Service) fits(c *contents) bool {
	needed := c.heldBytes
	limit := s.b.MemoryLimit()
	if limit > 0 && !s.b.PagesQueues() {
		needed += c.queuedBytes
	}
	return (limit == 0 || needed <= limit) && !s.b.IsOutOfMemory()
}

// setRestoring reports whether it has changed anything.
func (s *Service) setRestoring(to bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.restoring
	s.restoring = to
	return was != to
}

// checkEmpty returns an error if the broker has data, or a client of c is connected.
func (s *Service) checkEmpty(c *contents) error {
	sessions := len(s.persistentClients())
	retained, bans := s.b.RetainedStore().Len(), len(s.b.Bans().InEffect())
	if sessions+retained+bans > 0 {
		return fmt.Errorf("%w (persistent sessions: %d, retained messages: %d, bans: %d); "+
			"--replace deletes them first, and --only users or --only rules leaves them alone",
			ErrNotEmpty, sessions, retained, bans)
	}
	for _, copied := range c.sessions {
		_, exists := s.ownerOf(copied.ClientID)
		if exists && !naming.IsReserved(copied.ClientID) {
			return fmt.Errorf("%w: the client %q is connected, and has a session in the backup; keep "+
				"clients away until the backup is restored", ErrNotEmpty, copied.ClientID)
		}
	}
	return nil
}

const (
	// A step has at most stepItems items, and ends after the one that exceeds stepBytes.
	stepItems = 1000
	stepBytes = 4 << 20
	// subscriptionBytes is what a subscription counts in a step. It is an estimate.
	subscriptionBytes = 256
	// stepTimeout is how long a step may take.
	stepTimeout = 2 * time.Minute
)

// inSteps calls do for the items of a list, a few at a time, so that the store keeps up.
func inSteps[T any](life context.Context, list []T, size func(T) int, report func(),
	do func(context.Context, []T) error,
) error {
	for len(list) > 0 {
		n := 0
		for bytes := 0; n < min(len(list), stepItems) && bytes < stepBytes; n++ {
			bytes += size(list[n])
		}
		ctx, cancel := context.WithTimeout(life, stepTimeout)
		err := errors.Join(life.Err(), do(ctx, list[:n]))
		cancel()
		if err != nil {
			return err
		}
		list = list[n:]
		report()
	}
	return nil
}

// apply changes the broker. Retained messages follow the sessions, by which they find their
// tenants. Tables come after all data of clients, because they may let clients in, or have messages
// that are due. Wills are published last: their users and their permissions may be in the tables.
func (q *queues) apply(changes []tableChange) error {
	life := q.b.Life()
	banSize := func(ban bans.Ban) int {
		return len(ban.ClientID) + len(ban.Principal) + len(ban.Reason)
	}
	if err := inSteps(life, q.bans, banSize, q.report, q.importBans); err != nil {
		return fmt.Errorf("bans: %w", err)
	}
	if err := q.restoreSessions(); err != nil {
		return fmt.Errorf("sessions: %w", err)
	}
	cost := (*core.Message).Cost
	if err := inSteps(life, q.retained, cost, q.report, q.importRetained); err != nil {
		return fmt.Errorf("retained messages: %w", err)
	}
	willSize := func(w engine.WillCopy) int { return len(w.Encoded) }
	if err := inSteps(life, q.wills, willSize, q.report, q.importWills); err != nil {
		return fmt.Errorf("wills: %w", err)
	}
	err := q.restoreRecords(changes, q.report)
	if err != nil {
		err = fmt.Errorf("tables: %w", err)
	}
	return errors.Join(err, q.publishWills())
}

func (q *queues) publishWills() error {
	if q.cl != nil {
		q.node.PublishWills()
		return nil
	}
	ctx, cancel := context.WithTimeout(q.b.Life(), stepTimeout)
	defer cancel()
	if err := q.b.PublishImportedWills(ctx); err != nil {
		return fmt.Errorf("wills: %w", err)
	}
	return nil
}

// restoreSessions creates the sessions with the entries in flight, adds the other entries, and then
// the subscriptions, so that new messages follow those of the backup. Only then may sessions
// expire, and give the messages of their groups to other members. It holds the ClientIDs meanwhile,
// so that a client that connects to this node waits for its session.
func (q *queues) restoreSessions() error {
	var releases []func()
	defer func() {
		for _, release := range releases {
			release()
		}
	}()
	for list := q.sessions; len(list) > 0; q.beginStep() {
		n, claims, err := q.createSessions(list)
		list = list[n:]
		releases = append(releases, claims...)
		if err != nil {
			return err
		}
	}
	for _, part := range []func() error{q.restoreQueued, q.restoreGroupEntries, q.endStep} {
		if err := part(); err != nil {
			return err
		}
	}
	size := func(t *target) int { return len(t.Subscriptions) * subscriptionBytes }
	if err := inSteps(q.b.Life(), q.sessions, size, q.report, q.subscribe); err != nil {
		return err
	}
	// The histories come first, since the cursors of handlers have their positions.
	for _, ofHistories := range []bool{true, false} {
		give := func(ctx context.Context, list []*target) error {
			return q.giveCursors(ctx, list, ofHistories)
		}
		if err := inSteps(q.b.Life(), q.sessions, size, q.report, give); err != nil {
			return err
		}
	}
	return inSteps(q.b.Life(), q.sessions, size, q.report, q.startExpiry)
}

// createSessions creates the first n sessions of a list, as one step.
func (q *queues) createSessions(list []*target) (n int, releases []func(), err error) {
	ctx, cancel := context.WithTimeout(q.b.Life(), stepTimeout)
	defer cancel()
	var missing []engine.FailoverSession
	for ; n < min(len(list), stepItems) && q.size < stepBytes; n++ {
		t := list[n]
		entries, err := q.readInFlight(t)
		if err != nil {
			return n, releases, err
		}
		release, err := q.b.Sessions().Claim(ctx, t.ClientID)
		if err != nil {
			return n, releases, err
		}
		t.owner, t.exists = q.ownerOf(t.ClientID)
		if t.exists {
			release()
			if !naming.IsReserved(t.ClientID) {
				return n, releases, fmt.Errorf("the client %q has connected meanwhile", t.ClientID)
			}
			if err := q.appendTo(ctx, t, entries); err != nil {
				return n, releases, err
			}
			continue
		}
		releases = append(releases, release)
		first := *t.stored
		first.Entries = entries
		first.Subscriptions = fsm.Subscriptions{}
		first.Expiry = engine.NeverExpires
		if t.left > 0 {
			first.Top = 0 // the remaining entries keep their numbers
		}
		if len(entries) > 0 {
			first.Top = max(first.Top, entries[len(entries)-1].Seq)
		}
		// The broker of the backup may have sent the messages since.
		fsm.MarkPossiblyDelivered(first.Entries)
		missing = append(missing, engine.FailoverSession{ClientID: t.ClientID, Stored: &first})
	}
	if q.cl == nil {
		err = q.b.ImportSessions(ctx, missing)
	} else {
		err = q.node.ImportSessions(ctx, missing)
	}
	for _, t := range list[:n] {
		if !t.exists {
			t.session = q.b.Sessions().Wake(t.ClientID)
		}
	}
	return n, releases, err
}

// subscribe completes sessions, and returns when all nodes know their subscriptions.
func (q *queues) subscribe(ctx context.Context, list []*target) error {
	for _, t := range list {
		if t.session == nil {
			continue
		}
		err := errors.Join(t.session.ImportEntries(nil, t.Last),
			t.session.ImportSubscriptions(t.stored))
		if err != nil && !t.session.HasEnded() {
			return fmt.Errorf("session %q: %w", t.ClientID, err)
		}
	}
	if err := q.b.FlushStore(ctx); err != nil || q.cl == nil {
		return err
	}
	return q.cl.Routes().AwaitAllPropagated(ctx)
}

func (q *queues) startExpiry(ctx context.Context, list []*target) error {
	for _, t := range list {
		if t.session != nil {
			t.session.ImportExpiry(t.Expiry)
		}
	}
	return q.b.FlushStore(ctx)
}

// appendTo gives messages to a session that the application has created since its start.
func (s *Service) appendTo(ctx context.Context, t *target, entries []core.Entry) error {
	entries = slices.DeleteFunc(entries, func(e core.Entry) bool {
		return e.State == core.Released
	})
	if len(entries) == 0 {
		return nil
	}
	fsm.MarkPossiblyDelivered(entries)
	_, err := s.ask(ctx, t.owner, appendRequest(t.ClientID, entries))
	return err
}

// giveCursors completes the sessions that the application has created since its start: those of
// streams, or the others.
func (s *Service) giveCursors(ctx context.Context, list []*target, ofHistories bool) error {
	for _, t := range list {
		_, _, isHistory := naming.SplitStreamID(t.ClientID)
		if !t.exists || isHistory != ofHistories {
			continue
		}
		if _, err := s.ask(ctx, t.owner, cursorsRequest(t.SessionCopy)); err != nil {
			return fmt.Errorf("session %q: %w", t.ClientID, err)
		}
	}
	return nil
}

func cursorsRequest(c *fsm.SessionCopy) []byte {
	request := codec.AppendString(newRequest(askCursors, 0), c.ClientID)
	request = codec.AppendUint(request, c.Last)
	for i := range c.Subscriptions {
		request = codec.AppendBytes(request, subscriptionRecord(&c.Subscriptions[i]))
	}
	return request
}

func appendRequest(clientID string, entries []core.Entry) []byte {
	request := codec.AppendString(newRequest(askAppend, 0), clientID)
	for i := range entries {
		request = record.AppendEntry(request, &entries[i])
	}
	return request
}
