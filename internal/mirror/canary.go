package mirror

import (
	"bytes"
	"context"
	"encoding/binary"
	"math/rand/v2"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/syncx"
)

// A shared store can lose its data and continue to work: it may have been emptied, or restarted
// with an empty disk or an old backup. The nodes still have their sessions in memory, and
// everything else in the replicated log. So nothing that was acknowledged is lost if they write
// it again.
//
// To notice this, every node writes a sign into the store, a number that grows, and checks every
// second whether it is there. If it is missing, or is older than the last number that the store
// has confirmed, the store has lost data. Only the writes after the last sign may be missing if the
// server has restarted, or if a replica has taken over; see RunTeller.
//
//	Space "sign/NAME"  key "s" → the run of the node, number

const (
	CanaryPrefix = "sign/"
	// canaryInterval is the time between two checks.
	canaryInterval = time.Second
	// fenceIncrement is added to a Fence that was too small because a clock was set back.
	fenceIncrement = 1 << 50
)

// The sign is written again and again. The mark is written only with the first sign, and after a
// loss: a sign alone could be written just after a loss, which would then go unnoticed.
var canaryKey, markerKey = []byte{'s'}, []byte{'m'}

// Canary checks the store for lost data.
type Canary struct {
	k *Writer
	// rewriteSessions is the argument of Writer.Start.
	rewriteSessions func(context.Context) (int, error)

	space     string
	run       uint64
	number    uint64 // of the last sign that was written
	confirmed uint64 // of the last sign that the store has confirmed
	fence     kv.Fence
	lost      bool                // the store has lost data that this node has not written again
	runs      map[string]struct{} // of its servers so far
}

// runCanary checks for lost data, and then writes the data of this node again, until the node
// stops.
func (k *Writer) runCanary(rewriteSessions func(context.Context) (int, error)) {
	n := k.n
	w := &Canary{
		k: k, rewriteSessions: rewriteSessions, space: CanaryPrefix + n.Name(), run: rand.Uint64(),
		fence: kv.Fence{Epoch: uint64(time.Now().UnixNano())},
	}
	for {
		pause := canaryInterval
		if w.confirmed == 0 {
			pause = StartInterval // a loss before the first sign cannot be noticed
		}
		if !syncx.Sleep(n.Context(), pause) {
			return
		}
		if n.Serving() {
			w.check()
		}
	}
}

// check checks for the last sign and writes the next one. After a loss, it then writes the data of
// this node again, so that the next call also notices a loss that happens meanwhile. Errors are
// ignored, since the next call tries again.
func (w *Canary) check() {
	ctx, cancel := context.WithTimeout(w.k.n.Context(), kv.FailureTimeout)
	defer cancel()
	if w.confirmed > 0 {
		there, err := w.isPresent(ctx)
		if err != nil {
			return
		}
		if !there {
			w.confirmed, w.lost = 0, true
			w.k.n.Log().Error("THE STORE HAS LOST DATA: it was emptied, or it restarted without data that it had confirmed. This node writes its data again.  "+
				"Configure the store so that it keeps all data: appendonly yes, maxmemory-policy noeviction",
				"node", w.k.n.Name())
		}
	}
	if w.restarted(ctx) && !w.lost {
		w.lost = true
		w.k.n.Log().Warn("the store has restarted, or another server has taken over. This node writes its data again, since the last writes may be missing.",
			"node", w.k.n.Name())
	}
	w.number++
	store := w.k.log.Store()
	value := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(record.New(), w.run),
		w.number)
	ops := []kv.Op{{Space: w.space, Key: canaryKey, Value: value}}
	if w.confirmed == 0 {
		ops = append(ops, kv.Op{Space: w.space, Key: markerKey, Value: value})
	}
	// The store may also have lost its data while no node was running. The generation is 0 while
	// the replicated state is being replaced.
	if generation := w.k.n.Generation(); w.confirmed == 0 && generation > 0 {
		ops = append(ops, kv.Op{
			Space: kv.SpaceCluster, Key: kv.GenerationKey,
			Value: codec.AppendUint(record.New(), generation),
		})
	}
	stale, err := store.CommitFenced(ctx, ops, map[string]kv.Fence{w.space: w.fence})
	switch {
	case err != nil:
	case len(stale) > 0:
		w.fence.Epoch += fenceIncrement
	default:
		w.confirmed = w.number
		w.k.canaryAt.Store(time.Now().UnixNano())
		if w.lost {
			w.lost = false
			w.rewrite()
		}
	}
}

// restarted reports whether a server of the store has begun a new run since the last call.
func (w *Canary) restarted(ctx context.Context) (is bool) {
	teller, ok := w.k.log.Store().(kv.RunTeller)
	if !ok {
		return false
	}
	runs, err := teller.Runs(ctx)
	if err != nil || len(runs) == 0 {
		return false
	}
	first := w.runs == nil
	if first {
		w.runs = make(map[string]struct{})
	}
	for _, run := range runs {
		if _, known := w.runs[run]; !known {
			w.runs[run], is = struct{}{}, !first
		}
	}
	return is
}

// isPresent reports whether the store has the mark, and the last sign that it has confirmed or a later
// one.
func (w *Canary) isPresent(ctx context.Context) (there bool, err error) {
	marked, signed := false, false
	err = w.k.log.Store().Scan(ctx, w.space, nil, func(key, value []byte) error {
		r, err := record.Open(value)
		if err != nil {
			return err
		}
		run, number := r.Fixed64(), r.Fixed64()
		own := r.Err() == nil && run == w.run
		if bytes.Equal(key, markerKey) {
			marked = own
		} else {
			signed = own && number >= w.confirmed
		}
		return nil
	})
	return marked && signed, err
}

// CanWrite reports whether this node has just written to the store.
func (k *Writer) CanWrite() bool {
	return !k.log.Fails() && time.Since(time.Unix(0, k.canaryAt.Load())) < 3*canaryInterval
}

// rewrite writes the data of this node to a store that has lost it.
func (w *Canary) rewrite() {
	k := w.k
	count, err := w.rewriteSessions(k.n.Context())
	if err != nil {
		return
	}
	k.mu.Lock()
	keeps := k.fence != kv.Fence{}
	if keeps {
		k.scheduleResync()
	}
	k.mu.Unlock()
	k.n.Log().Info("the store gets the data of this node again", "node", k.n.Name(),
		"sessions", count, "retained_and_bans", keeps)
}

// StartInterval is the time between two checks while a node begins to use the store.
const StartInterval = 100 * time.Millisecond
