package membership

import (
	"context"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/release"
)

// Level returns the newest format level whose bytes all nodes understand. Every release that may
// be in the cluster has release.OldestLevel, whatever its Replicator tells.
func (m *Member) Level() int { return max(release.OldestLevel, m.LevelOfLog()) }

// LevelOfLog returns the level by which the current entry of the log is applied. It is lower than
// Level while an old log is replayed, and always 1 if the Replicator does not tell it.
func (m *Member) LevelOfLog() int {
	if l, ok := m.replicator.(Reporter); ok {
		return max(1, l.FormatLevel())
	}
	return 1
}

// HasLevel reports whether this node may send the bytes of a format level. Only what the newest
// level adds needs to ask.
func (m *Member) HasLevel(level int) bool { return m.Level() >= level }

// A named request lets a package above the node call its counterpart on another node, without a
// kind of request of its own. The package defines the bytes of the request and of the answer.

// Handler answers the named requests of one name. It may be called concurrently, and also while
// this node does not serve clients. ctx ends when the caller no longer waits.
type Handler func(ctx context.Context, from string, request []byte) (answer []byte, _ error)

// MaxNamed is the most bytes of a named request, and of its answer. It leaves space for the largest
// message that the replicated log accepts. Answers should be far smaller, since messages between
// the two nodes wait behind them.
const MaxNamed = 64 << 20

// Handle registers the handler for a name. Until then, the request counts as unknown.
func (m *Member) Handle(name string, h Handler) { m.handlers.Store(name, h) }

// Ask sends a named request to a node, which may be this one, and returns the answer. It waits
// until ctx ends or the node is evicted. Of the error of another node's handler, only the text
// arrives.
func (m *Member) Ask(ctx context.Context, node, name string, request []byte) ([]byte, error) {
	switch {
	case len(request) > MaxNamed:
		return nil, fmt.Errorf("shoal: the request %q has more than %d bytes", name, MaxNamed)
	case node == m.self.Name:
		return m.serveNamed(ctx, node, name, request)
	}
	return m.replicator.Call(ctx, node, namedRequest(name, request))
}

func namedRequest(name string, request []byte) []byte {
	return codec.AppendBytes(codec.AppendString(NewRequest(CallNamed), name), request)
}

// ServeNamed answers CallNamed.
func (m *Member) ServeNamed(ctx context.Context, from string, r *codec.Reader) ([]byte, error) {
	name := r.String()
	request := r.Bytes()
	if r.Err() != nil {
		return nil, r.Err()
	}
	return m.serveNamed(ctx, from, name, request)
}

// unknownRequest starts the error of a node that has no handler for a name. All versions have this
// text, and only the text of an error reaches another node.
const unknownRequest = "shoal: this version does not know the request"

// IsUnknownRequest reports whether Ask has failed because the node has no handler for the name.
func IsUnknownRequest(err error) bool { return strings.Contains(err.Error(), unknownRequest) }

func (m *Member) serveNamed(ctx context.Context, from, name string, request []byte,
) ([]byte, error) {
	registered, _ := m.handlers.Load(name)
	handle, ok := registered.(Handler)
	if !ok {
		return nil, fmt.Errorf("%s %q", unknownRequest, name)
	}
	answer, err := handle(ctx, from, request)
	if len(answer) > MaxNamed {
		return nil, fmt.Errorf("shoal: the answer to %q has more than %d bytes", name, MaxNamed)
	}
	return answer, err
}
