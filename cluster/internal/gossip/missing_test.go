package gossip

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// An IPv6 address may be written in several ways. A node must find the member at each, or it would
// contact that member twice a second for ever, and report that it is missing.
func TestMemberIsFoundHoweverItsAddressIsWritten(t *testing.T) {
	g := New(Config{
		Join:   []string{"[2001:DB8::0A]:7946", "[2001:db8:0:0::a]:7946", "10.0.0.1:7946"},
		Logger: slog.New(slog.DiscardHandler),
	})
	g.found["c01"] = memberInfo{addr: "[2001:db8::a]:7946"}
	require.Equal(t, []string{"10.0.0.1:7946"}, g.missing(t.Context(), map[string]time.Time{}))
	require.Equal(t, []string{"10.0.0.1:7946"}, g.Unreached())
}
