//go:build integration

package processtest

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

const (
	guide = "../../../docs/migrating.md"
	// expectedMessages has what the server logs in the walk-through, and says after each mistake.
	expectedMessages = "testdata/messages.md"
)

// blockOf returns the first code block of a kind that follows the given text in a file.
func blockOf(t *testing.T, path, after, kind string) []string {
	t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	_, rest, found := strings.Cut(string(content), after)
	require.True(t, found, after)
	_, rest, found = strings.Cut(rest, "```"+kind+"\n")
	require.True(t, found)
	block, _, found := strings.Cut(rest, "\n```")
	require.True(t, found)
	return strings.Split(block, "\n")
}

// commandsOfGuide returns the commands that start the nodes.
func commandsOfGuide(t *testing.T) []string {
	t.Helper()
	commands := blockOf(t, guide, "## From comqtt", "sh")
	require.Len(t, commands, 4)
	return commands
}

// outputOfGuide returns the log messages of the first node.
func outputOfGuide(t *testing.T) (lines []string) {
	t.Helper()
	for _, line := range blockOf(t, expectedMessages, "The first node logs", "text") {
		before, _, _ := strings.Cut(line, "…")
		lines = append(lines, before)
	}
	require.Greater(t, len(lines), 10)
	return lines
}

// ports replaces the ports in the guide by free ones.
type ports struct{ of map[int]int }

// printed has the ports in the guide, and the default ports that its commands use.
var printed = []int{
	1881, 1882, 1883, 1885, 1886, 1887, 1888, 1889, 1890, 1891, 8080,
	7946, 7947, 7948, 7949, 8946, 8947, 8948, 8949, 17946, 17947, 17948, 17949,
}

func newPorts(t *testing.T) ports {
	t.Helper()
	p := ports{make(map[int]int)}
	for i, free := range programtest.FreePorts(t, len(printed)) {
		p.of[printed[i]] = free
	}
	return p
}

var number = regexp.MustCompile(`[0-9]{4,5}`)

func (p ports) replace(text string) string {
	return number.ReplaceAllStringFunc(text, func(s string) string {
		if n, err := strconv.Atoi(s); err == nil && p.of[n] != 0 {
			return strconv.Itoa(p.of[n])
		}
		return s
	})
}

// command returns the arguments of a command in the guide with free ports of 127.0.0.1. It adds
// flags for ports that the command leaves at their default.
func (p ports) command(line string) []string {
	args := strings.Fields(line)[1:]
	_, gossip, _ := strings.Cut(line, "--gossip-port=")
	gossip, _, _ = strings.Cut(gossip, " ")
	args = append(args, "--grpc-port=1"+gossip)
	defaults := map[string]string{"--tcp": ":1883", "--ws": ":1882", "--http": ":8080"}
	for flag, value := range defaults {
		if !strings.Contains(line, flag+"=") {
			args = append(args, flag+"="+value)
		}
	}
	onLoopback := strings.ReplaceAll(strings.Join(args, " "), "=:", "=127.0.0.1:")
	return strings.Fields(p.replace(onLoopback))
}
