package backup

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/tables"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Node is what a backup needs from a node of a cluster. Package node implements it.
type Node interface {
	// OwnSession returns the session of a client, or nil if it has ended. own is false if this node
	// is not its owner node, or is not sure.
	OwnSession(ctx context.Context, id string) (s *engine.Session, own bool, err error)
	// ImportSessions is Broker.ImportSessions for a cluster.
	ImportSessions(ctx context.Context, list []engine.FailoverSession) error
	// PublishWills starts the delays of the wills that a restore has given to this node.
	PublishWills()
}

// Service takes and restores the backups of one broker, and does its part in those of other nodes.
type Service struct {
	b    *engine.Broker
	cl   *engine.Cluster // nil without a cluster, like node
	node Node

	tables *tables.Service

	mu        sync.Mutex
	parts     map[uint64]*part  // by the number of their backup
	pauses    map[uint64]*pause // by the number of their restore
	restoring bool
}

// requestName is the name of the requests between nodes.
const requestName = "backup"

// New returns the Service of a broker that has not been started.
func New(b *engine.Broker, t *tables.Service) *Service {
	s := &Service{b: b, tables: t, cl: b.Cluster(), parts: make(map[uint64]*part)}
	s.pauses = make(map[uint64]*pause)
	if s.cl != nil {
		s.node, _ = s.cl.Node().(Node)
		s.cl.Handle(requestName, s.serve)
	}
	return s
}

// A request is a version, one of these, and the number of the backup.
const (
	askOpen     byte = iota + 1 // begin to record the messages that leave members of groups
	askKeep                     // the backup still runs
	askSessions                 // copy sessions; their ClientIDs follow, and the answer is a page
	askGroups                   // the answer is a page of the messages that were recorded
	askMore                     // the answer is the next page
	askClose                    // the backup has ended
	askAppend                   // add entries to a session; its ClientID and the entries follow
)

// askRest continues a session that has moved while it was copied. Its ClientID, the number of the
// last entry so far and Copy.Last follow, and the answer is a page.
const askRest byte = 8

// askCursors follows the last askAppend for a session. Its ClientID, Copy.Last and the
// records of its subscriptions follow.
const askCursors byte = 9

// askPause starts or prolongs the pause of a restore, and askResume ends it; see pause.go.
const (
	askPause  byte = 10
	askResume byte = 11
)

func newRequest(kind byte, number uint64) []byte {
	return codec.AppendFixed64(append(record.New(), kind), number)
}

// page is an answer with records of the backup.
type page struct {
	more      bool     // the answer continues
	elsewhere []string // ClientIDs whose sessions the node does not own
	records   [][]byte
}

// pageBytes is the approximate size of a page.
const pageBytes = 1 << 20

func (p *page) encode() []byte {
	b := codec.AppendUint(codec.AppendBool(record.New(), p.more), uint64(len(p.elsewhere)))
	for _, id := range p.elsewhere {
		b = codec.AppendString(b, id)
	}
	for _, rec := range p.records {
		b = codec.AppendBytes(b, rec)
	}
	return b
}

func decodePage(answer []byte) (p page, err error) {
	r, err := record.Open(answer)
	if err != nil {
		return p, err
	}
	p.more = r.Bool()
	for range r.Count() {
		p.elsewhere = append(p.elsewhere, r.String())
	}
	for r.More() {
		rec := r.Bytes()
		if len(rec) == 0 {
			r.Fail()
		}
		p.records = append(p.records, rec)
	}
	return p, r.Err()
}

const (
	// maxParts is the number of backups that may run at the same time.
	maxParts = 4
	// keepInterval is the time between two askKeep. A node ends its part after partTimeout without.
	keepInterval = 10 * time.Second
	partTimeout  = time.Minute
	// maxWithdrawnBytes limits the messages of groups that a node records for one backup.
	maxWithdrawnBytes = 256 << 20
)

// copying has the subscriptions and entries of a session that no page has had yet.
type copying struct {
	*fsm.SessionCopy
	session *engine.Session // has the entries beyond those, if More is set
	loose   []core.Entry    // messages of groups that belong to no session
}

// part is the state of one backup on one node.
type part struct {
	timer        *time.Timer
	stopWatching func()

	// turn is held by the request that reads pages, and guards the next two fields.
	turn chan struct{}
	ids  []string // the sessions that are still to be copied
	rest *copying // nil between two sessions

	mu        sync.Mutex
	withdrawn []core.Entry
	seen      map[engine.GroupMessage]struct{}
	bytes     int // of withdrawn
}

// record records a message that has left a member of its group.
func (p *part) record(e *core.Entry, now int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := engine.GroupMessage{ID: e.Msg.ID, Group: e.Share}
	if _, twice := p.seen[key]; twice || p.bytes > maxWithdrawnBytes || e.Msg.Expired(now) {
		return
	}
	p.seen[key] = struct{}{}
	p.withdrawn = append(p.withdrawn, *e)
	p.bytes += e.Msg.Cost()
}

func (p *part) recorded() ([]core.Entry, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bytes > maxWithdrawnBytes {
		return nil, fmt.Errorf("shared groups have redelivered more than %d MiB meanwhile",
			maxWithdrawnBytes>>20)
	}
	return p.withdrawn, nil
}

func (s *Service) open(number uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.parts[number] != nil:
		return nil
	case len(s.parts) >= maxParts:
		return fmt.Errorf("%d backups are running already", maxParts)
	}
	p := &part{turn: make(chan struct{}, 1), seen: make(map[engine.GroupMessage]struct{})}
	p.stopWatching = s.b.WatchWithdrawals(func(e *core.Entry) { p.record(e, s.b.Nano()) })
	p.timer = time.AfterFunc(partTimeout, func() { s.close(number) })
	s.parts[number] = p
	return nil
}

func (s *Service) close(number uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.parts[number]; p != nil {
		p.timer.Stop()
		p.stopWatching()
		delete(s.parts, number)
	}
}

// keep returns the part of a backup, and postpones its end.
func (s *Service) keep(number uint64) (*part, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.parts[number]
	if p == nil {
		return nil, errors.New("it has restarted, or has not heard of the backup for a minute")
	}
	p.timer.Reset(partTimeout)
	return p, nil
}

// serve answers a request.
func (s *Service) serve(ctx context.Context, _ string, request []byte) ([]byte, error) {
	r, err := record.Open(request)
	if err != nil {
		return nil, err
	}
	kind := r.Byte()
	number := r.Fixed64()
	ends := kind == askClose || kind == askResume
	if err := errors.Join(r.Err(), s.b.Running()); err != nil && !ends {
		return nil, err
	}
	switch kind {
	case askOpen:
		return record.New(), s.open(number)
	case askKeep:
		_, err := s.keep(number)
		return record.New(), err
	case askClose:
		s.close(number)
		return record.New(), nil
	case askPause:
		return record.New(), s.servePause(ctx, number)
	case askResume:
		s.endPause(number)
		return record.New(), nil
	case askAppend:
		return record.New(), s.serveAppend(ctx, r)
	case askCursors:
		return record.New(), s.serveCursors(ctx, r)
	case askRest:
		return s.serveRest(ctx, r)
	case askSessions, askGroups, askMore:
		return s.servePage(ctx, kind, number, r)
	}
	return nil, fmt.Errorf("unknown request %d", kind)
}

func (s *Service) servePage(ctx context.Context, kind byte, number uint64,
	r *codec.Reader,
) ([]byte, error) {
	p, err := s.keep(number)
	if err != nil {
		return nil, err
	}
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if kind == askGroups {
		p.rest = &copying{SessionCopy: new(fsm.SessionCopy)}
		p.rest.loose, err = p.recorded()
	}
	for r.More() {
		p.ids = append(p.ids, r.String())
	}
	if err := errors.Join(err, r.Err()); err != nil {
		return nil, err
	}
	var answer page
	for size := 0; size < pageBytes && (p.rest != nil || len(p.ids) > 0); {
		rec, err := s.nextRecord(ctx, p, &answer)
		if errors.Is(err, errMoved) {
			break // the rest of the session must follow its records
		} else if err != nil {
			return nil, err
		}
		if rec != nil {
			answer.records = append(answer.records, rec)
			size += len(rec)
		}
	}
	answer.more = p.rest != nil || len(p.ids) > 0
	return answer.encode(), nil
}

var errMoved = errors.New("a session has moved to another node while its queue was copied")

// nextRecord takes the next step of an answer, and returns its record if it has one.
func (s *Service) nextRecord(ctx context.Context, p *part, answer *page) (rec []byte, err error) {
	switch c := p.rest; {
	case c == nil:
		id := p.ids[0]
		p.ids = p.ids[1:]
		var own bool
		p.rest, own, err = s.copySession(ctx, id)
		if !own {
			answer.elsewhere = append(answer.elsewhere, id)
		} else if p.rest != nil && p.rest.Expiry > 0 {
			rec = sessionRecord(p.rest.SessionCopy)
		}
	case len(c.Subscriptions) > 0:
		rec = subscriptionRecord(&c.Subscriptions[0])
		c.Subscriptions = c.Subscriptions[1:]
	case len(c.Entries) > 0 && c.Expiry > 0:
		rec = entryRecord(kindEntry, c.Entries[0])
		c.Entries = c.Entries[1:]
	case len(c.Entries) > 0:
		rec = entryRecord(kindGroupEntry, c.Entries[0])
		c.Entries = c.Entries[1:]
	case c.More:
		var own bool
		c.loose, own, err = c.session.CopyMore(ctx, c.SessionCopy)
		if !own {
			p.rest = nil
			answer.elsewhere = append(answer.elsewhere, c.ClientID)
			err = errMoved
		}
	case len(c.loose) > 0:
		rec = entryRecord(kindGroupEntry, c.loose[0])
		c.loose = c.loose[1:]
	default:
		p.rest = nil
	}
	return rec, err
}

// copySession starts to copy a session. It returns nil if that has ended. For own, see
// Node.OwnSession.
func (s *Service) copySession(ctx context.Context, id string) (c *copying, own bool, err error) {
	session, own, err := s.ownSession(ctx, id)
	if session == nil {
		return nil, own, err
	}
	copied, session, own := session.Copy()
	if !own {
		return nil, false, nil
	}
	return &copying{SessionCopy: copied, session: session}, true, nil
}

func restRequest(clientID string, after, last uint64) []byte {
	request := codec.AppendString(newRequest(askRest, 0), clientID)
	return codec.AppendUint(codec.AppendUint(request, after), last)
}

func (s *Service) serveRest(ctx context.Context, r *codec.Reader) ([]byte, error) {
	c := &fsm.SessionCopy{ClientID: r.String(), After: r.Uint(), Last: r.Uint(), Expiry: 1}
	session, own, err := s.ownSession(ctx, c.ClientID)
	var loose []core.Entry
	if session != nil {
		loose, own, err = session.CopyMore(ctx, c)
	}
	if err := errors.Join(r.Err(), err); err != nil {
		return nil, err
	}
	answer := page{more: c.More}
	if !own {
		answer.elsewhere = []string{c.ClientID}
	}
	for _, e := range c.Entries {
		answer.records = append(answer.records, entryRecord(kindEntry, e))
	}
	for _, e := range loose {
		answer.records = append(answer.records, entryRecord(kindGroupEntry, e))
	}
	return answer.encode(), nil
}

func (s *Service) ownSession(ctx context.Context, id string) (*engine.Session, bool, error) {
	if s.cl == nil {
		return s.b.Sessions().Wake(id), true, nil
	}
	return s.node.OwnSession(ctx, id)
}

func (s *Service) serveAppend(ctx context.Context, r *codec.Reader) error {
	id := r.String()
	var entries []core.Entry
	for r.More() {
		e := record.ReadEntry(r)
		e.Msg.Payload = append([]byte(nil), e.Msg.Payload...) // the request's memory may be reused
		entries = append(entries, e)
	}
	session, _, err := s.ownSession(ctx, id)
	if err := errors.Join(r.Err(), err); err != nil {
		return err
	}
	if session == nil {
		return fmt.Errorf("the session %q has moved or ended", id)
	}
	return errors.Join(session.Append(entries), s.b.FlushStore(ctx))
}

func (s *Service) serveCursors(ctx context.Context, r *codec.Reader) error {
	c := &fsm.SessionCopy{ClientID: r.String(), Last: r.Uint()}
	for r.More() {
		rec := codec.NewReader(r.Bytes())
		rec.Byte() // kindSubscription
		c.Subscriptions = append(c.Subscriptions, readSubscription(rec))
	}
	session, _, err := s.ownSession(ctx, c.ClientID)
	if err := errors.Join(r.Err(), err); err != nil {
		return err
	}
	if session == nil {
		return fmt.Errorf("the session %q has moved or ended", c.ClientID)
	}
	return errors.Join(session.ImportCursors(c), s.b.FlushStore(ctx))
}

// requestTimeout is how long a node may take to answer, and a cluster to have a leader.
const requestTimeout = 30 * time.Second

// ask sends a request to a node. Without a cluster, node is "".
func (s *Service) ask(ctx context.Context, node string, request []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if s.cl == nil {
		return s.serve(ctx, node, request)
	}
	answer, err := s.cl.Ask(ctx, node, requestName, request)
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", node, err)
	}
	return answer, nil
}

// ownerOf returns the node that has a client's session. ok is false if there is no session.
func (s *Service) ownerOf(id string) (node string, ok bool) {
	if s.cl == nil {
		return "", s.b.Sessions().Has(id)
	}
	if p := s.cl.State().Placement(id); p != nil {
		node = p.Owner
	}
	return node, node != ""
}

// catchUp returns when this node, and all others that serve clients, have applied everything that
// was committed before the call.
func (s *Service) catchUp(ctx context.Context) error {
	if err := s.b.AwaitRunning(ctx); err != nil || s.cl == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err := s.cl.AwaitServing(ctx)
	if err == nil {
		_, err = s.cl.Replicator().Propose(ctx, fsm.NoChangesCommand())
	}
	if err == nil {
		err = s.cl.Replicator().Barrier(ctx)
	}
	if err != nil && !s.cl.Serving() {
		return errors.Join(errs.ErrNotServing, err)
	}
	return err
}
