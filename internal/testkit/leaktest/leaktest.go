// Package leaktest fails the tests of a package that leave goroutines running:
//
//	func TestMain(m *testing.M) { leaktest.Main(m) }
//
// Some libraries return from their Close while goroutines of theirs still end. Those are
// named here, for all packages at once: any test may come to use any library.
package leaktest

import (
	"testing"

	"go.uber.org/goleak"
)

// endByThemselves has functions of libraries whose goroutines end by themselves some time after the
// library was closed. There is no way to wait for them.
var endByThemselves = []string{
	// memberlist.Shutdown does not wait for communication in progress with another node. Each of
	// these ends by its own timeout: a probe, the TCP ping that follows a failed probe, the
	// response to a probe for a third node, and an exchange of states on both sides.
	"github.com/hashicorp/memberlist.(*Memberlist).probeNode",
	"github.com/hashicorp/memberlist.(*Memberlist).sendPingAndWaitForAck",
	"github.com/hashicorp/memberlist.(*Memberlist).handleIndirectPing.func2",
	"github.com/hashicorp/memberlist.(*Memberlist).pushPullNode",
	"github.com/hashicorp/memberlist.(*Memberlist).handleConn",

	// A client of a Redis Cluster waits for five seconds before it closes connections that it does
	// not need any more, and for one second before it asks for the cluster's slots again. It also
	// does this after Close.
	"github.com/redis/rueidis.(*clusterClient)._refresh.func2",
	"github.com/redis/rueidis.(*clusterClient).redirectOrNew.func1",
	"github.com/redis/rueidis.(*call).DelayDo.func1",
	// After it has refused a request, an HTTP server sleeps for half a second, even after Close.
	"net/http.(*conn).closeWriteAndWait",
}

// Main runs the tests of a package and exits. It fails the package if goroutines are left that
// do not end by themselves. The goroutines of the functions in except, by their full names, do
// not count either.
func Main(m *testing.M, except ...string) { goleak.VerifyTestMain(m, options(except)...) }

// Find returns an error that lists the goroutines that Main would fail for. It is for a TestMain
// that has more to do than to run the tests.
func Find(except ...string) error { return goleak.Find(options(except)...) }

func options(except []string) (all []goleak.Option) {
	for _, names := range [][]string{endByThemselves, except} {
		for _, name := range names {
			all = append(all, goleak.IgnoreAnyFunction(name))
		}
	}
	return all
}
