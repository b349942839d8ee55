package packets_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// TestMalformed checks the reason code, the field and the clause for each violated rule.
func TestMalformed(t *testing.T) {
	for _, m := range malformed {
		t.Run(m.version.String()+" "+m.name, func(t *testing.T) {
			_, err := decode(unhex(t, m.hex), m.version)
			var typed *packets.Error
			require.ErrorAs(t, err, &typed)
			require.Equal(t, m.code.String(), typed.Code.String(), err)
			require.Equal(t, m.field, typed.Field, err)
			require.Equal(t, m.clause, typed.Clause, err)
			require.Equal(t, m.code == packets.MalformedPacket,
				errors.Is(err, packets.ErrMalformed))
			require.Equal(t, m.code == packets.ProtocolError, errors.Is(err, packets.ErrProtocol))
		})
	}
}

// TestDecodeForeignHeader checks that Decode refuses a header of another packet type.
func TestDecodeForeignHeader(t *testing.T) {
	for pt := packets.TypeConnect; pt <= packets.TypeAuth; pt++ {
		h, err := packets.ParseFixedHeader([]byte{0xC0, 0})
		require.NoError(t, err)
		err = packets.New(pt).Decode(h, nil, packets.V5)
		if pt == packets.TypePingReq {
			require.NoError(t, err)
			continue
		}
		require.ErrorIs(t, err, packets.ErrMalformed)
		require.ErrorContains(t, err, "is PINGREQ")
	}
}

const (
	malformedPacket = packets.MalformedPacket
	protocolError   = packets.ProtocolError

	name311 = "0004 4D515454 04"
	name5   = "0004 4D515454 05"
)

var malformed = slices.Concat(malformedParts, malformedPackets)

type malformedCase struct {
	name    string
	version packets.Version
	hex     string
	code    packets.ReasonCode
	field   string
	clause  string
}
