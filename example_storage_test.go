package shoal_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal"
)

// shelf is a very short Storage. Its data survives the broker, but not the process.
type shelf struct {
	mu     sync.Mutex
	spaces map[string]map[string][]byte
}

func (s *shelf) Commit(_ context.Context, ops []shoal.Op) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, op := range ops {
		switch {
		case op.Key == nil:
			delete(s.spaces, op.Space)
		case op.Value == nil:
			delete(s.spaces[op.Space], string(op.Key))
		default:
			if s.spaces[op.Space] == nil {
				s.spaces[op.Space] = make(map[string][]byte)
			}
			s.spaces[op.Space][string(op.Key)] = slices.Clone(op.Value)
		}
	}
	return nil
}

func (s *shelf) Scan(_ context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	s.mu.Lock()
	entries := maps.Clone(s.spaces[space])
	s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		if key < string(from) {
			continue
		}
		if err := fn([]byte(key), entries[key]); err != nil {
			return err
		}
	}
	return nil
}

func (s *shelf) Close() error { return nil }

// A retained message survives the restart of a broker with a Storage. A real Storage must do more
// than this one; package storage/storagetest tests it.
func ExampleStorage() {
	ctx := context.Background()
	s := &shelf{spaces: make(map[string]map[string][]byte)}
	run := func(fn func(b *shoal.Broker) error) {
		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(s))
		if err == nil {
			err = b.Start(ctx)
		}
		if err != nil {
			panic(err)
		}
		if err := errors.Join(fn(b), b.Shutdown(ctx)); err != nil {
			panic(err)
		}
	}
	run(func(b *shoal.Broker) error {
		m := shoal.Message{TopicName: "door", Payload: []byte("open"), QoS: 1, Retain: true}
		return b.Publish(ctx, m)
	})
	run(func(b *shoal.Broker) error {
		sub, err := b.Subscribe(ctx, []string{"door"}, shoal.SubscribeOptions{})
		if err != nil {
			return err
		}
		m, err := sub.Next(ctx)
		fmt.Println(m.TopicName, string(m.Payload))
		return err
	})
	// Output: door open
}
