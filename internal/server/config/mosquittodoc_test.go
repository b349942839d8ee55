package config

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each key that the help of "shoalctl from-mosquitto" names exists.
func TestKeysForUsersOfMosquitto(t *testing.T) {
	help, err := os.ReadFile("../shoalctl/help_mosquitto.txt")
	require.NoError(t, err)
	rows := regexp.MustCompile(`(?m)^ +key ([^;\n]+)`).FindAllSubmatch(help, -1)
	require.Greater(t, len(rows), 15)
	known := leaves(new(Config))
	for _, row := range rows {
		for key := range strings.SplitSeq(string(row[1]), ", ") {
			require.True(t, slices.ContainsFunc(known, func(l leaf) bool {
				return l.path == key
			}), "there is no key %s", key)
		}
	}
}
