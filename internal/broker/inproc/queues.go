package inproc

import (
	"context"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// A bridge may have further queues beside its main one, each in a session of its own. Only the main
// session is elected. The Subscription that has won it brings the others to its node, and they all
// end together.
//
// A new configuration may move a topic from one queue to another while other nodes accept
// messages. So all queues first get their new topics, and then they lose their old ones. A queue
// that is no longer configured is retired: it loses its filters, and is emptied like a leftover
// session. The main session's own messages wait for that, since they are the later ones of the
// topics that have returned to it.

// Queue is a further queue of a bridge.
type Queue struct {
	Name    string
	Filters []string
	Options Options
}

// isMain reports whether the Subscription is that of the main queue of a bridge.
func (s *Subscription) isMain() bool {
	return s.opts.Bridge != "" && s.id == BridgeID(s.opts.Bridge) && !s.isLeftover
}

// mainOrSelf returns the Subscription of the main queue if s is that of a further one.
func (s *Subscription) mainOrSelf() *Subscription {
	if main := s.main.Load(); main != nil {
		return main
	}
	return s
}

// Further returns the subscriptions of Options.Further.
func (s *Subscription) Further() []*Subscription {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.further
}

// hasAllFilters is HasFilters for a session and its further queues, with their settings.
func hasAllFilters(b *engine.Broker, id string, filters []string, o *Options) bool {
	settings := o.Settings.Filters()
	if b.Cluster() == nil && hasOtherSettings(b, id, settings) {
		return false // the queues would get some messages twice until they have subscribed
	}
	return HasFilters(b, id, append(settings, filters...)) &&
		!slices.ContainsFunc(o.Further, func(q Queue) bool {
			return !hasAllFilters(b, naming.QueueID(o.Bridge, q.Name), q.Filters, &q.Options)
		})
}

// hasOtherSettings reports whether a session on this node has more than these settings.
func hasOtherSettings(b *engine.Broker, id string, settings []string) bool {
	s := b.Sessions().Peek(id)
	if s == nil {
		return false
	}
	n := 0
	for _, sub := range s.Subscriptions(func(string, string) bool { return true }) {
		if naming.IsQueueSetting(sub.TopicFilter) {
			n++
		}
	}
	return n > len(settings)
}

// openQueues gives all queues of a bridge their filters. The main one comes last, because that
// admits the clients.
func (s *Subscription) openQueues(ctx context.Context, filters []string) error {
	s.retired = s.findRetired()
	s.opts.Settings.Further = slices.Concat(s.opts.Settings.Further, s.retired)
	if len(s.opts.Settings.Further) > 0 {
		if err := s.openFurther(ctx, filters); err != nil {
			return s.endedBy(err)
		}
	}
	if len(s.retired) == 0 {
		s.resume()
	}
	return s.SetFilters(ctx, filters)
}

func (s *Subscription) openFurther(ctx context.Context, mainFilters []string) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watching.Go(func() {
		select {
		case <-s.ended:
			cancel()
		case <-ctx.Done():
		}
	})
	if err := s.widen(ctx, mainFilters); err != nil {
		return err
	}
	for _, q := range s.opts.Further {
		q.Options.KeepsFilters = true
		sub, err := Subscribe(ctx, s.b, naming.QueueID(s.opts.Bridge, q.Name), nil, q.Options)
		if err == nil {
			err = s.adopt(sub)
		}
		if err == nil {
			err = sub.widen(ctx, q.Filters)
		}
		if err != nil {
			return err
		}
	}
	for i, sub := range s.Further() {
		if err := sub.SetFilters(ctx, s.opts.Further[i].Filters); err != nil {
			return err
		}
	}
	for _, name := range s.retired {
		o := Options{SubscribeOptions: engine.SubscribeOptions{Name: s.opts.Name}}
		if err := Claim(ctx, s.b, naming.QueueID(s.opts.Bridge, name), nil, o); err != nil {
			return err
		}
	}
	return nil
}

// widen makes the session get all topics of its new filters, and takes none away from it.
func (s *Subscription) widen(ctx context.Context, filters []string) error {
	has := s.c.Filters()
	var old naming.QueueSettings
	for _, f := range has {
		old.Apply(f, true)
	}
	next := s.opts.Settings
	next.Except = make(map[string][]string)
	for _, f := range filters {
		_, exists := slices.BinarySearch(has, f)
		for _, exception := range s.opts.Settings.Except[f] {
			if !exists || slices.Contains(old.Except[f], exception) {
				next.Except[f] = append(next.Except[f], exception)
			}
		}
	}
	settings := sortedSet(next.Filters())
	added := slices.Concat(without(settings, has), without(sortedSet(filters), has))
	if err := s.subscribe(ctx, added); err != nil {
		return err
	}
	// The exceptions of a filter that is about to end stay as long as that filter.
	ended := naming.QueueSettings{Except: make(map[string][]string)}
	for _, f := range filters {
		ended.Except[f] = old.Except[f]
	}
	return s.unsubscribe(ctx, without(sortedSet(ended.Filters()), settings))
}

// adopt makes a further queue end with the main one, and the main one with it.
func (s *Subscription) adopt(further *Subscription) error {
	further.main.Store(s)
	s.mu.Lock()
	err := s.err
	if err == nil {
		s.further = append(s.further, further)
	}
	s.mu.Unlock()
	if err != nil {
		further.close(false)
		return err
	}
	return further.endedBy(nil)
}

// findRetired returns the names of the further queues that have a session, and are not wanted.
func (s *Subscription) findRetired() []string {
	var known naming.QueueSettings
	for _, f := range s.c.Filters() {
		known.Apply(f, true)
	}
	names := slices.DeleteFunc(known.Further, func(name string) bool {
		cl := s.b.Cluster()
		return cl == nil || cl.State().Placement(naming.QueueID(s.opts.Bridge, name)) == nil
	})
	for _, id := range s.b.SystemSessions(naming.KindBridge, s.opts.Bridge) {
		if name := naming.QueueOf(id); name != "" {
			names = append(names, name)
		}
	}
	return without(sortedSet(names), sortedSet(s.opts.Settings.Further))
}

// drainRetired empties the retired queues. Those that fail are tried again as leftover sessions.
func (s *Subscription) drainRetired(ctx context.Context) {
	for _, name := range s.retired {
		id := naming.QueueID(s.opts.Bridge, name)
		if epoch, idle := isIdle(ctx, s.b, id); idle {
			s.drain(ctx, id, epoch)
		}
	}
	s.resume()
}

// resume lets the main queue deliver its own messages.
func (s *Subscription) resume() {
	s.mu.Lock()
	s.isResumed = true
	s.mu.Unlock()
	s.c.SendMore()
}
