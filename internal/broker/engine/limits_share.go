package engine

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// limits.Backlog decides when space is taken back from offline clients. This file finds their
// queues on all nodes, and drops the messages.

const (
	// surveyRequest has a floor in bytes. Its answer is that of appendSurvey.
	surveyRequest = "long queues"
	// shortenRequest has a ClientID and a size. Its answer says whether a message was dropped.
	shortenRequest = "shorten queue"

	// maxSurveyed limits the queues that a node lists. The others keep their space for now.
	maxSurveyed   = 1000
	surveyTimeout = 5 * time.Second
)

// spaceSharing implements limits.BacklogQueues.
type spaceSharing struct {
	b         *Broker
	file      limits.CapacityFile
	takenBack atomic.Int64
	// turn has an element while a queue is being shortened. Two nodes may ask for the same queue.
	turn    chan struct{}
	warning syncx.Seldom
}

func (sh *spaceSharing) init(b *Broker) {
	sh.b, sh.file, sh.turn = b, roomRecord{b}, make(chan struct{}, 1)
}

// UseRoomFile gives a node that does not serve yet a place on its own disk for the free space.
func (b *Broker) UseRoomFile(f limits.CapacityFile) { b.space.file = f }

// run runs until the broker stops.
func (sh *spaceSharing) run() {
	b := sh.b
	if b.cluster != nil {
		b.cluster.Handle(surveyRequest, sh.serveSurvey)
		b.cluster.Handle(shortenRequest, sh.serveShorten)
	}
	if b.AwaitServing(b.life) == nil && b.pager != nil {
		b.backlog.Run(b.life, sh, sh.file)
	}
}

// noteGrowth is called after the queue has taken a published message. The caller holds s.mu.
func (s *Session) noteGrowth(cost int) {
	if s.limits.Core.Overflow.Bytes && s.stream() == nil {
		s.b.backlog.Grew(s.tenant(), int64(s.queue.Bytes()-cost))
	}
}

// mayLoseSpace reports whether the session is that of an offline client, whose queue is limited by
// the store and drops messages when it is full. The caller holds s.mu.
func (s *Session) mayLoseSpace() bool {
	return s.conn == nil && s.refusing() == nil && s.limits.Core.Overflow.Bytes
}

// ownBytes returns the size of the queue without the broadcasts, which it shares with many others.
// The caller holds s.mu.
func (s *Session) ownBytes() int64 { return int64(s.queue.Bytes() - s.queue.ListedBytes()) }

// Survey implements limits.BacklogQueues.
func (sh *spaceSharing) Survey(ctx context.Context, floor int64) (limits.BacklogSurvey, error) {
	var nodes []string
	if cl := sh.b.cluster; cl != nil {
		nodes = cl.OtherMembers()
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	parts, failures := make([]limits.BacklogSurvey, len(nodes)), make([]error, len(nodes))
	var asking sync.WaitGroup
	for i, node := range nodes {
		asking.Go(func() {
			request := codec.AppendUint(nil, uint64(floor))
			answer, err := sh.b.cluster.Ask(ctx, node, surveyRequest, request)
			if err == nil {
				parts[i], err = readSurvey(answer, node)
			}
			failures[i] = err
		})
	}
	all := sh.surveyHere(floor)
	asking.Wait()
	for _, part := range parts {
		all.Long = append(all.Long, part.Long...)
		all.Bytes += part.Bytes
		all.Elsewhere += part.Bytes
		all.TakenBack += part.TakenBack
	}
	return all, errors.Join(failures...)
}

func (sh *spaceSharing) surveyHere(floor int64) limits.BacklogSurvey {
	b := sh.b
	survey := limits.BacklogSurvey{
		Bytes: b.totals.UsedByAll(limits.QueuedBytes), TakenBack: sh.takenBack.Load(),
	}
	if b.totals.Whole.Used(limits.QueuedBytes) <= floor {
		return survey
	}
	var long []limits.ClientQueue
	for q := range b.sessions.queues() {
		if q.Bytes > floor {
			long = append(long, q.ClientQueue)
		}
	}
	slices.SortFunc(long, func(x, y limits.ClientQueue) int {
		return cmp.Compare(y.Bytes, x.Bytes)
	})
	now := b.Nano()
	for _, q := range long[:min(len(long), maxSurveyed)] {
		if s := b.sessions.Peek(q.ClientID); s != nil {
			s.Visit(func() {
				if s.mayLoseSpace() {
					survey.Long = append(survey.Long, limits.BacklogQueue{
						ClientID: q.ClientID, Bytes: q.Bytes,
						OfflineFor: time.Duration(max(0, now-cmp.Or(s.disconnectedAt, now))),
					})
				}
			})
		}
	}
	return survey
}

func (sh *spaceSharing) serveSurvey(_ context.Context, _ string, request []byte) ([]byte, error) {
	r := codec.NewReader(request)
	floor := readSize(r)
	if r.Err() != nil {
		return nil, r.Err()
	}
	return appendSurvey(nil, sh.surveyHere(floor)), nil
}

func appendSurvey(b []byte, s limits.BacklogSurvey) []byte {
	b = codec.AppendUint(codec.AppendUint(b, uint64(max(0, s.Bytes))), uint64(s.TakenBack))
	for _, q := range s.Long {
		b = codec.AppendUint(appendQueueSize(b, q.ClientID, q.Bytes), uint64(q.OfflineFor))
	}
	return b
}

func readSurvey(answer []byte, node string) (limits.BacklogSurvey, error) {
	r := codec.NewReader(answer)
	s := limits.BacklogSurvey{Bytes: readSize(r), TakenBack: readSize(r)}
	for r.More() {
		s.Long = append(s.Long, limits.BacklogQueue{
			Node: node, ClientID: r.String(), Bytes: readSize(r),
			OfflineFor: time.Duration(readSize(r)),
		})
	}
	return s, r.Err()
}

func appendQueueSize(b []byte, clientID string, bytes int64) []byte {
	return codec.AppendUint(codec.AppendString(b, clientID), uint64(bytes))
}

func readSize(r *codec.Reader) int64 { return int64(min(r.Uint(), math.MaxInt64)) }

// Shorten implements limits.BacklogQueues.
func (sh *spaceSharing) Shorten(ctx context.Context, q limits.BacklogQueue, to int64) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*reclaimTimeout)
	defer cancel()
	if q.Node == "" {
		return sh.shortenHere(ctx, q.ClientID, to)
	}
	request := appendQueueSize(nil, q.ClientID, to)
	answer, err := sh.b.cluster.Ask(ctx, q.Node, shortenRequest, request)
	return err == nil && codec.NewReader(answer).Bool()
}

func (sh *spaceSharing) serveShorten(ctx context.Context, _ string, request []byte,
) ([]byte, error) {
	r := codec.NewReader(request)
	clientID, to := r.String(), readSize(r)
	if r.Err() != nil {
		return nil, r.Err()
	}
	return codec.AppendBool(nil, sh.b.Serving() && sh.shortenHere(ctx, clientID, to)), nil
}

func (sh *spaceSharing) shortenHere(ctx context.Context, clientID string, to int64) bool {
	ctx, cancel := context.WithTimeout(ctx, reclaimTimeout)
	defer cancel()
	select {
	case sh.turn <- struct{}{}:
		defer func() { <-sh.turn }()
	case <-ctx.Done():
		return false
	}
	s := sh.b.sessions.Wake(clientID).lockLive()
	if s == nil {
		return false
	}
	dropped := s.dropUnsent(ctx, unsentDrop{
		bytes: s.ownBytes() - to, reason: metrics.DropQueueFull, while: s.mayLoseSpace,
	})
	s.unlock()
	sh.takenBack.Add(dropped)
	if dropped > 0 && sh.warning.Due(time.Minute) {
		sh.b.log.Warn("the queues have used nine tenths of their space, so offline clients with more "+
			"than an equal share lose their oldest messages; delete the sessions that nobody needs",
			"client_id", clientID)
	}
	return dropped > 0
}

// Grown implements limits.BacklogQueues.
func (sh *spaceSharing) Grown() {
	if own := &sh.b.system; own.full.Any() {
		for _, s := range slices.Concat(own.all(), own.allProtected()) {
			s.ReviewRoom()
		}
	}
}

// roomRecord is the limits.CapacityFile in the Storage, if there is one.
type roomRecord struct{ b *Broker }

func (r roomRecord) LoadRoom(ctx context.Context) (int64, error) {
	if r.b.cfg.Storage == nil || !r.b.PagesQueues() {
		return 0, nil
	}
	return kv.ReadRoom(ctx, r.b.cfg.Storage)
}

func (r roomRecord) SaveRoom(ctx context.Context, bytes int64) error {
	switch b := r.b; {
	case b.localWriter != nil:
		b.localWriter.WriteNow(kv.RoomOp(bytes))
	case b.cfg.Storage != nil && b.Serving():
		ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
		defer cancel()
		return b.cfg.Storage.Commit(ctx, []kv.Op{kv.RoomOp(bytes)})
	}
	return nil
}
