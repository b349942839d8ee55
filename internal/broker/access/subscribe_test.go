package access

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/naming"
)

func TestCheckFilter(t *testing.T) {
	c := &Control{cfg: Config{HasStreams: func() bool { return false }}}
	acme, other := naming.TenantPrefix("acme"), naming.TenantPrefix("other")
	for _, tc := range []struct {
		clientID, mount, filter string
		want                    error
	}{
		{"c", "", "#", nil},
		{"c", "", "$SYS/#", nil},
		{"c", "", naming.SystemPrefix + "#", ErrReservedTopic},
		{"c", "", "$share/g/" + naming.SystemPrefix + "#", ErrReservedTopic},
		{"c", "", acme + "#", ErrReservedTopic},
		{"c", "site/", "$share/g/site/#", nil},
		{"c", "site/", "$SYS/#", ErrOutsideMount},
		{acme + "c", acme, acme + "#", nil},
		{acme + "c", acme, "$share/g/" + other + "#", ErrReservedTopic},
	} {
		require.Equal(t, tc.want, c.CheckFilter(tc.clientID, tc.mount, tc.filter, nil), "%+v", tc)
	}
}
