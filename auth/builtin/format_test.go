package builtin

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/packets"
)

func TestFormat(t *testing.T) {
	full := &record{
		exists: true, first: true, hash: "$6$salt$hash", mountPoint: "t1", disabled: true,
		superuser: true, groups: []string{"a", "b"}, attributes: map[string]string{"k": "v", "l": "w"},
		order: acl.LongestWins, anonymous: true,
		rules: []acl.Rule{{
			Effect: acl.Allow, Actions: acl.Publish, Filter: "a/%u", QoS: []packets.QoS{0, 2},
			Retain: acl.RetainNotSet,
		}},
		anonymousRules: []acl.Rule{{Actions: acl.Subscribe, Filter: "#", Retain: acl.RetainSet}},
	}
	ofTenant := *full
	ofTenant.tenant = "acme"
	limited := ofTenant
	limited.settings = settingsOf(Limits{1, 2, 3, 4, 500},
		[]netip.Prefix{netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("2001:db8::/32")})
	naming := *full
	naming.rules = []acl.Rule{{Effect: acl.Allow, Actions: acl.Subscribe, Filter: "$share/g/a"}}
	formattest.Full(t, &limited, "record.key", "record.version", "record.encoded")
	formattest.Check(t, func(f *formattest.File) {
		f.Text("keys", tableName+" "+userPrefix+" "+groupPrefix+" "+policyKey+" "+firstKey)
		for _, sample := range []struct {
			name string
			r    *record
		}{
			{"record", full},
			{"deleted first user", &record{first: true}},
			{"user of a tenant", &ofTenant},
			{"user with limits", &limited},
			{"record that names a shared group", &naming},
		} {
			value := f.Bytes(sample.name, sample.r.encode())
			got, err := decode(shoal.Record{Value: value})
			require.NoError(t, err)
			require.Equal(t, sample.r, got)
			for n := range value {
				_, err := decode(shoal.Record{Key: "u/ann", Value: value[:n]})
				require.ErrorIs(t, err, source.ErrMalformed)
			}
		}
	})
}
