package clusterapi

import (
	"encoding/base32"
	"encoding/base64"
	"encoding/hex"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWeakSecretsAreRefused(t *testing.T) {
	good := NewSecret()
	for secret, why := range map[string]string{
		"":                                     "is empty",
		"hunter2":                              "it has 7 characters, and needs 32",
		good + "\n":                            "has a space",
		good + "\u200b":                        "not printable ASCII",
		strings.Repeat(good, 17):               "more than 1024",
		strings.Repeat("a", 64):                "repetitions",
		strings.Repeat("xK3mP9qL2v", 4):        "repetitions",
		"0123456789abcdefghijklmnopqrstuv":     "sequences",
		"correct-horse-battery-staple-2024":    "words",
		"ThisIsTheSecretOfOurThreeNodes2024":   "words",
		"correcthorsebatterystapleforthenodes": "words",
		"THEQUICKBROWNFOXJUMPSOVERTHELAZYDOGINTHEMORNING": "words",
		"ourthreenodesinfrankfurtneedalongkey27":          "words",
		"31415926535897932384626433832795028841":          "a number",
	} {
		err := CheckSecret([]string{secret})
		require.ErrorContains(t, err, why, secret)
		require.ErrorContains(t, err, "shoalctl secret")
		require.True(t, secret == "" || !strings.Contains(err.Error(), secret))
	}
	require.ErrorContains(t, CheckSecret([]string{good, "x"}), "secret 2 of 2 is too weak")
	require.NoError(t, CheckSecret([]string{NoSecret}))
	require.ErrorContains(t, CheckSecret(nil), "there is no secret")
	require.ErrorContains(t, CheckSecret(slices.Repeat([]string{good}, 9)), "at most 8")
	require.NoError(t, CheckSecret(SplitSecrets(NoSecret+", "+good+"\r\n"+NewSecret()+"\n")))
}

func TestRandomSecretsAreAccepted(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	b := make([]byte, 32)
	for range 2000 {
		_, _ = random.Read(b)
		require.NoError(t, CheckSecret([]string{
			hex.EncodeToString(b), hex.EncodeToString(b[:16]),
			base64.StdEncoding.EncodeToString(b), base64.URLEncoding.EncodeToString(b[:24]),
			base32.StdEncoding.EncodeToString(b[:20]), base32.StdEncoding.EncodeToString(b),
			strings.ToLower(base32.StdEncoding.EncodeToString(b[12:])),
		}))
	}
}
