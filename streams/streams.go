package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/topics"
)

// Stream declares a stream. When a limit is reached, the oldest messages are
// removed.
type Stream struct {
	// Name has 1 to 64 letters, digits and the characters - _ .
	Name string
	// Filters select the messages. In a tenant, they apply to the topics as its clients know them.
	Filters []string
	// MaxAge is how long a message is kept. By default only MaxBytes applies.
	MaxAge time.Duration
	// MaxBytes is the size of the history, for each tenant. A message counts with its topic, its
	// payload, its properties and 128 bytes. The default is 1 GiB.
	MaxBytes int64
}

// Config is the configuration of [New].
type Config struct {
	Streams []Stream
	// MaxReaders limits the readers on this node that follow a stream: the subscriptions of
	// connected clients, and the calls of [Streams.Read] with Follow. The default is 1,000.
	MaxReaders int
}

const (
	defaultMaxBytes   = 1 << 30
	defaultMaxReaders = 1000
	// leastBytes and mostBytes limit Stream.MaxBytes. The queue of a stream multiplies it.
	leastBytes = 1 << 10
	mostBytes  = 1 << (30 + 20*(^uint(0)>>63))
)

// Streams has the streams of a broker. Give it to one broker, with [shoal.WithHook]. All methods
// may be called concurrently.
type Streams struct {
	extension
}

// extension gives the embedded field a name that is not exported.
type extension = inventory.Extension

// partsOf takes the parts out of their interface, so that the package's users need not compile the
// types of the engine. A method that calls it must not be inlined.
func partsOf(s *Streams) *parts { return inventory.ExtensionOf(s).(*parts) }

// New checks a configuration, and returns all its errors joined into one.
func New(cfg Config) (*Streams, error) {
	var all []error
	if cfg.MaxReaders < 0 {
		all = append(all, fmt.Errorf("streams: MaxReaders is %d; it must not be negative", cfg.MaxReaders))
	}
	if len(cfg.Streams) == 0 {
		all = append(all, errors.New("streams: Config.Streams is empty; declare a stream"))
	}
	declared := make(map[string]Stream)
	for _, s := range cfg.Streams {
		err := s.check()
		if _, twice := declared[s.Name]; twice {
			err = errors.New("another stream has this name")
		}
		if err != nil {
			all = append(all, fmt.Errorf("streams: the stream %.80q: %w", s.Name, err))
		}
		s.Filters = slices.Compact(slices.Sorted(slices.Values(s.Filters)))
		s.MaxBytes = cmp.Or(s.MaxBytes, defaultMaxBytes)
		declared[s.Name] = s
	}
	if len(all) > 0 {
		return nil, errs.Invalid(errors.Join(all...))
	}
	p := newParts(declared, cmp.Or(cfg.MaxReaders, defaultMaxReaders))
	return &Streams{inventory.NewExtension(p)}, nil
}

var validName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,64}$`)

func (s *Stream) check() error {
	switch {
	case !validName.MatchString(s.Name):
		return errors.New("a name has 1 to 64 letters, digits and the characters - _ and a dot")
	case len(s.Filters) == 0:
		return errors.New("it needs a filter, such as devices/#")
	case s.MaxAge != 0 && s.MaxAge < time.Second:
		return fmt.Errorf("its maximum age is %v; give a second or more, or 0 for no limit", s.MaxAge)
	case s.MaxBytes != 0 && (s.MaxBytes < leastBytes || s.MaxBytes > mostBytes):
		return fmt.Errorf("its maximum size is %d bytes; give %d to %d, or 0 for 1 GiB", s.MaxBytes,
			leastBytes, int64(mostBytes))
	}
	for _, f := range s.Filters {
		if err := topics.ValidateFilter(f); err != nil {
			return fmt.Errorf("the filter %.200q: %w", f, err)
		}
		if err := checkKept(f); err != nil {
			return err
		}
	}
	return nil
}

// checkKept returns an error for a filter, within a tenant, whose topics no stream can have.
func checkKept(filter string) error {
	first, _, _ := strings.Cut(filter, "/")
	if slices.Contains([]string{"$share", "$SYS", "$shoal", naming.StreamLevel}, first) {
		return fmt.Errorf("the filter %.200q must not start with %s; streams have the topics as their "+
			"publishers know them", filter, first)
	}
	return nil
}

// Delete deletes what is left of a stream that was removed from the settings of all nodes, for all
// tenants. It returns the size of the deleted data. The error is [shoal.ErrInvalidArgument] for a
// stream that is still in use, and [ErrUnknown] if nothing is left.
func Delete(ctx context.Context, b *shoal.Broker, name string) (bytes int64, err error) {
	histories, err := inventory.Of(b).Histories(ctx, naming.StreamPrefix)
	if err != nil {
		return 0, err
	}
	err = fmt.Errorf("%w: nothing is left of %.80q", ErrUnknown, name)
	for _, h := range histories {
		if stream, _, _ := naming.SplitStreamID(h.ClientID); stream != name {
			continue
		}
		err = inventory.Of(b).DeleteOwnSession(ctx, h.ClientID)
		if err != nil {
			return bytes, err
		}
		bytes += int64(h.Bytes)
	}
	if err != nil {
		return 0, err
	}
	return bytes, nil
}
