//go:build integration

package processtest

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

const (
	witnessFlag = "-witness"
	// witnessNode is the number of the witness, and of each node that replaces it.
	witnessNode = 2

	witnessReady   = "this witness has caught up"
	witnessCutOff  = "this witness has no contact"
	besideAWitness = "+witness" // at the end of the name of a topology
)

// flagsOf returns the flags for one node of a cluster. If all has witnessFlag, only witnessNode
// gets it.
func flagsOf(node int, all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(flag string) bool {
		return flag == witnessFlag && node != witnessNode
	})
}

// awaitWitness waits until a witness last said that it has caught up. It returns false at once if
// the node is not a witness.
func (p *processes) awaitWitness(node int) bool {
	p.t.Helper()
	m := p.member(node)
	if !slices.Contains(m.args, witnessFlag) {
		return false
	}
	require.Eventually(p.t, func() bool {
		log := strings.Join(m.Lines(), "\n")
		return strings.LastIndex(log, witnessReady) > strings.LastIndex(log, witnessCutOff)
	}, timelimit.Of(time.Minute), 20*time.Millisecond, "witness %s has not caught up", m.name)
	return true
}

// The witness has a file for servers, which names things that its machine does not have.
func TestTwoProcessesAndAWitness(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 3, "-data-dir", t.TempDir())
	file := filepath.Join(t.TempDir(), "shoal.yml")
	require.NoError(t, os.WriteFile(file, []byte(`
storage: redis
redis: {options: {password-file: missing}}
auth: {password-file: missing}
mqtt: {tls: {server-cert: missing, server-key: missing}}
delayed: {enabled: true}
rules: [{name: copy, filters: [a/#], actions: [{topic: b}]}]
`), 0o600))
	info := "127.0.0.1:" + strconv.Itoa(programtest.FreePorts(t, 1)[0])
	w := members[witnessNode]
	w.args = append(w.args, witnessFlag, "-conf", file, "-http", info)
	startAll(t, members)
	for _, line := range w.Lines() {
		require.NotContains(t, line, ":"+strconv.Itoa(w.tcp), "the witness listens for clients")
	}

	for path, want := range map[string]string{
		"/livez": "ok", "/readyz": "witness", "/metrics": "shoal_cluster_is_witness 1",
	} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+info+path, nil)
		require.NoError(t, err)
		answer, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		body, err := io.ReadAll(answer.Body)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		require.Equal(t, http.StatusOK, answer.StatusCode, path)
		require.Contains(t, string(body), want)
	}

	programtest.PrepareSession(t, members[0].tcp, members[1].tcp)
	members[0].Kill()
	members[1].Await(t, "node lost")
	programtest.RequireSession(t, members[1].tcp, members[1].tcp)
	members[1].Interrupt(t)
	w.Interrupt(t)
}
