package listen

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyOneVersionOfIP(t *testing.T) {
	for url, network := range map[string]string{
		"tcp://0.0.0.0:1883": "tcp", "tcp://0.0.0.0:1883?only=ipv4": "tcp4",
		"wss://:443/?only=ipv6": "tcp6",
	} {
		e, err := Parse(url)
		require.NoError(t, err)
		require.Equal(t, network, e.Network)
	}
	for _, url := range []string{"tcp://:1883?only=4", "unix:///a?only=ipv4"} {
		_, err := Parse(url)
		require.ErrorContains(t, err, "?only=ipv4")
	}
}
