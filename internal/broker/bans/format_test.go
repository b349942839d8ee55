package bans

import (
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	until := time.Unix(0, 1<<62)
	address := netip.MustParsePrefix("192.0.2.0/24")
	all := Ban{
		ClientID: "client", Principal: "user", Address: address, Until: until, Reason: "reason",
	}
	formattest.Full(t, &all)
	formattest.Check(t, func(f *formattest.File) {
		var kinds []byte
		check := func(name string, ban Ban) {
			op := ban.Op(false)
			kinds = append(kinds, op.Key[0])
			require.Equal(t, ban, Read(codec.NewReader(f.Op(name, op.Space, op.Key, op.Value)[1:])))
		}
		check("ban of a client", Ban{ClientID: "client", Until: until, Reason: "reason"})
		check("ban of a user", Ban{Principal: "user"})
		check("ban of addresses", Ban{Address: address})
		f.Kinds("kinds of bans", "banForClient", kinds)
		f.Bytes("command", Command(all, true, time.Unix(0, 1<<61)))
	})
}
