package testports

import (
	"net"
	"os"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPortsAreOutsideTheEphemeralRange(t *testing.T) {
	text, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err != nil {
		t.Skip("this system does not tell its range")
	}
	require.NotEmpty(t, text)
	seen := make(map[int]bool)
	for range 50 {
		p := Reserve(t, 1)[0]
		require.False(t, seen[p], "given twice")
		_, again := lock(t, p)
		require.False(t, again, "another test can get it")
		seen[p] = true
		first, last := outsideEphemeral()
		require.True(t, first <= p && p <= last)
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(p)))
		require.NoError(t, err)
		require.NoError(t, l.Close())
	}
	ephemeral, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { require.NoError(t, ephemeral.Close()) }()
	first, last := outsideEphemeral()
	p := ephemeral.Addr().(*net.TCPAddr).Port
	require.False(t, first <= p && p <= last, "the system gave %d", p)
}
