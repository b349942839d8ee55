package access

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/ownqueue"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
)

func TestCheckFilter(t *testing.T) {
	c := &Control{cfg: Config{Own: new(ownqueue.Settings)}}
	acme, other := tenancy.Prefix("acme"), tenancy.Prefix("other")
	for _, tc := range []struct {
		clientID, mount, filter string
		want                    error
	}{
		{"c", "", "#", nil},
		{"c", "", "$SYS/#", nil},
		{"c", "", ownqueue.Prefix + "#", ErrReservedTopic},
		{"c", "", "$share/g/" + ownqueue.Prefix + "#", ErrReservedTopic},
		{"c", "", acme + "#", ErrReservedTopic},
		{"c", "site/", "$share/g/site/#", nil},
		{"c", "site/", "$SYS/#", ErrOutsideMount},
		{acme + "c", acme, acme + "#", nil},
		{acme + "c", acme, "$share/g/" + other + "#", ErrReservedTopic},
	} {
		require.Equal(t, tc.want, c.CheckFilter(tc.clientID, tc.mount, tc.filter), "%+v", tc)
	}
}
