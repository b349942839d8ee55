package scram

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// FuzzExchange sends two arbitrary messages. The result must be an error with a reason code, or a
// response with the client's nonce. No client may be accepted, because the server's nonce is
// random.
func FuzzExchange(f *testing.F) {
	a := newAuthenticator(f, Config{Users: Map{"user": rfcKeys(f)}})
	f.Add([]byte("n,,n=user,r=rOprNGfwEbeRWgbNEkqO"),
		[]byte("c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="))
	f.Add([]byte("y,a=a=2Cb,n=a=2Cb,r=x,e=xt"), []byte("c=eSxhPWE9MkNiLA==,r=x,e=xt,p="))
	f.Add([]byte("p=tls-unique,,n=user,r=x"), []byte{})
	f.Add([]byte("n,,n=\u2168,r=x"), []byte("c=,r=,p="))
	f.Fuzz(func(t *testing.T, first, final []byte) {
		x := begin(t, a, new(shoal.Credentials))
		for i, data := range [][]byte{first, final} {
			step, err := x.Step(t.Context(), data)
			if err != nil {
				require.NotEqual(t, packets.Success, shoal.ReasonCodeOf(err, packets.Success))
				return
			}
			require.False(t, step.Done)
			if i == 0 && len(data) > 0 {
				nonce := strings.Split(string(data), ",")[3]
				require.NotEqual(t, "r=", nonce)
				require.True(t, strings.HasPrefix(string(step.Data), nonce))
			}
		}
	})
}

// FuzzParse parses keys. Valid keys must not change when they are encoded again.
func FuzzParse(f *testing.F) {
	f.Add(rfcKeys(f).String())
	f.Fuzz(func(t *testing.T, s string) {
		if k, err := ParseKeys(s); err == nil {
			again, err := ParseKeys(k.String())
			require.NoError(t, err)
			require.Equal(t, k, again)
		}
	})
}
