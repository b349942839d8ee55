package longtest

import (
	"strings"
	"sync"
	"testing"
)

// singleIfQuick has the names of the tests that have called SingleIfQuick.
var singleIfQuick sync.Map

// SingleIfQuick marks a test that runs on a single broker and on clusters, and whose clusters take
// too long for the quick tests. Call it first in a top-level test.
func SingleIfQuick(t testing.TB) { singleIfQuick.Store(t.Name(), true) }

// Cluster skips a subtest if its test has called SingleIfQuick and is not Enabled. The functions
// that run a test on several kinds of systems call it before they start a cluster.
func Cluster(t testing.TB) {
	t.Helper()
	top, _, _ := strings.Cut(t.Name(), "/")
	if _, marked := singleIfQuick.Load(top); marked {
		Only(t, "the quick form uses only a single broker")
	}
}
