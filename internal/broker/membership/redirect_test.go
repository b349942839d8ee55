package membership

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReferenceByPort(t *testing.T) {
	addresses := map[string]string{"passwords": "[::]:8883", "certificates": "[::]:8884"}
	for _, c := range []struct{ self, other, listener, want string }{
		{"a:8883", "b:8883", "passwords", "b:8883"},
		{"a:8883", "b:8883", "certificates", "b:8884"},
		{"a:8883", "a:9883", "passwords", "a:9883"},
		{"a:8883", "a:9883", "certificates", ""},
		{"a:8883", "b:8883", "inprocess", "b:8883"},
		{"a:443", "b:443", "certificates", "b:443"}, // the ports are mapped on the way
	} {
		m := &Member{self: Node{ServerReference: c.self}}
		got := m.ReferenceByPort(c.listener, addresses, Node{ServerReference: c.other})
		require.Equal(t, c.want, got, c)
	}
}
