package wiring

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/topics"
)

// settings returns what the session of the queue stores.
func (s *BridgeSubscription) settings() naming.QueueSettings {
	except := make(map[string][]string)
	for filter, exceptions := range s.Except {
		except[filter] = slices.Compact(slices.Sorted(slices.Values(exceptions)))
	}
	return naming.QueueSettings{
		Except: except, RingBytes: s.RingBytes, RingAge: s.RingAge, LatestOnly: s.LatestOnly,
	}
}

// checkQueues checks the queues of a bridge, and returns the position of the main one.
func checkQueues(queues []BridgeSubscription) (main int, _ error) {
	names := make(map[string]bool)
	for i := range queues {
		q := &queues[i]
		err := q.check(len(queues) > 1)
		if err == nil && names[q.Queue] {
			err = errors.New("two queues have this name; give each its own")
		}
		if err != nil {
			return 0, errs.Invalidf("shoal: Subscribe: Queue %q: %w", q.Queue, err)
		}
		names[q.Queue] = true
	}
	main = slices.IndexFunc(queues, func(q BridgeSubscription) bool { return q.Queue == "" })
	if main < 0 {
		return 0, errs.Invalidf("shoal: Subscribe: the main queue is missing; pass all queues " +
			`to SubscribeQueues, and one of them with Queue ""`)
	}
	return main, nil
}

func (s *BridgeSubscription) check(hasOthers bool) error {
	settings := s.settings()
	switch {
	case s.RingBytes < 0 || s.RingAge < 0:
		return errors.New("RingBytes and RingAge must not be negative; 0 means no limit")
	case s.Spread && (hasOthers || len(s.Except) > 0 || settings.Discards()):
		return errors.New("with Spread, a bridge has one queue, without Except, RingBytes, " +
			"RingAge or LatestOnly")
	case s.Inbox && (s.Queue != "" || s.LatestOnly):
		return errors.New("only the main queue can have the Inbox, and not with LatestOnly")
	}
	if s.Queue != "" {
		if err := naming.ValidateName(s.Queue); err != nil {
			return err
		}
	}
	for _, filter := range s.Filters {
		if err := topics.ValidateFilter(filter); err != nil {
			return fmt.Errorf("the filter %.200q: %w", filter, err)
		}
	}
	for filter, exceptions := range s.Except {
		if err := checkExceptions(s.Filters, filter, exceptions); err != nil {
			return fmt.Errorf("the key %.200q of Except: %w", filter, err)
		}
	}
	return nil
}

func checkExceptions(filters []string, filter string, exceptions []string) error {
	if !slices.Contains(filters, filter) {
		return errors.New("it is not among the Filters")
	}
	for _, f := range append([]string{filter}, exceptions...) {
		if _, isShared, _ := topics.ParseShare(f); isShared {
			return fmt.Errorf("%.200q is shared; use an ordinary filter", f)
		}
		if err := topics.ValidateFilter(f); err != nil {
			return fmt.Errorf("%.200q: %w", f, err)
		}
	}
	return nil
}

// Queues describes the queues of the bridge on this node, sorted by name. The leftover sessions of
// a spread bridge count as its main queue.
func (h *BridgeHost) Queues() (queues []engine.BridgeQueueStatus) {
	for _, id := range h.b.SystemSessions(naming.KindBridge, h.name) {
		q := h.b.BridgeQueue(id)
		i, found := slices.BinarySearchFunc(queues, q, func(x, y engine.BridgeQueueStatus) int {
			return strings.Compare(x.Name, y.Name)
		})
		if !found {
			queues = slices.Insert(queues, i, q)
			continue
		}
		sum := &queues[i]
		sum.Queued += q.Queued
		sum.QueuedBytes += q.QueuedBytes
		sum.OldestAge = max(sum.OldestAge, q.OldestAge)
		sum.Dropped += q.Dropped
	}
	return queues
}
