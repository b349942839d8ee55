package listen

import (
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ipnet"
)

// The client is the last address in the header that is not a trusted proxy. Addresses that the
// client itself has added are ignored.
func TestForwardedFor(t *testing.T) {
	trusted, err := ipnet.ParseSet([]string{
		"10.0.0.0/8", "192.0.2.1", "2001:db8::/32", "fe80::/10",
		"::ffff:172.16.0.0/108", "::ffff:192.0.2.9",
	})
	require.NoError(t, err)
	for _, tc := range []struct {
		name, from string
		header     []string
		want       string
	}{
		{"a proxy that names nobody", "10.1.1.1:5", nil, "10.1.1.1:5"},
		{"one proxy", "10.1.1.1:5", []string{"198.51.100.7"}, "198.51.100.7:0"},
		{"with a port", "10.1.1.1:5", []string{"198.51.100.7:99"}, "198.51.100.7:99"},
		{"IPv6", "[2001:db8::1]:5", []string{"2001:db9::7"}, "[2001:db9::7]:0"},
		{"IPv6 with a port", "10.1.1.1:5", []string{"[2001:db9::7]:99"}, "[2001:db9::7]:99"},
		{"a client that lies", "10.1.1.1:5", []string{"1.1.1.1, 198.51.100.7"}, "198.51.100.7:0"},
		{"two proxies", "10.1.1.1:5", []string{"1.1.1.1, 198.51.100.7, 192.0.2.1"}, "198.51.100.7:0"},
		{"several headers", "10.1.1.1:5", []string{"198.51.100.7", "192.0.2.1"}, "198.51.100.7:0"},
		{"a client that is nobody's", "198.51.100.9:5", []string{"1.1.1.1"}, "198.51.100.9:5"},
		{"nonsense", "10.1.1.1:5", []string{"1.1.1.1, unknown, 192.0.2.1"}, "192.0.2.1:0"},
		{"nonsense alone", "10.1.1.1:5", []string{"unknown"}, "10.1.1.1:5"},
		{"only proxies", "10.1.1.1:5", []string{"10.2.2.2"}, "10.2.2.2:0"},
		{"IPv4 in IPv6", "[::ffff:10.1.1.1]:5", []string{"198.51.100.7"}, "198.51.100.7:0"},
		{"link-local", "[fe80::1%eth0]:5", []string{"198.51.100.7"}, "198.51.100.7:0"},
		{"a mapped network", "172.16.0.1:5", []string{"198.51.100.7"}, "198.51.100.7:0"},
		{"a mapped address", "192.0.2.9:5", []string{"198.51.100.7"}, "198.51.100.7:0"},
	} {
		remote, err := net.ResolveTCPAddr("tcp", tc.from)
		require.NoError(t, err)
		got := forwardedFor(trusted, http.Header{"X-Forwarded-For": tc.header}, remote)
		require.Equal(t, tc.want, got.String(), tc.name)
	}
	unix := &net.UnixAddr{Name: "@", Net: "unix"}
	require.Equal(t, unix, forwardedFor(trusted, http.Header{"X-Forwarded-For": {"1.1.1.1"}}, unix))
	_, err = ipnet.ParseSet([]string{"proxy.example.org"})
	require.ErrorContains(t, err, "neither an IP address")
}
