//go:build integration

package testports

import (
	"net"
	"os/exec"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPortIsFreeWhileOtherTestsStartProcesses(t *testing.T) {
	if _, err := exec.LookPath("true"); err != nil {
		t.Skip("this system has no program true")
	}
	var starting sync.WaitGroup
	t.Cleanup(starting.Wait)
	for range 2 {
		starting.Go(func() {
			for t.Context().Err() == nil {
				_ = exec.Command("true").Run() // only its start matters
			}
		})
	}
	for range 200 {
		p := Reserve(t, 1)[0]
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(p)))
		require.NoError(t, err)
		require.NoError(t, l.Close())
	}
}
