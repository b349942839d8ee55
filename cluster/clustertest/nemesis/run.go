package nemesis

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// Options say what is done. The zero value is a run of seed 0 without faults.
type Options struct {
	// Seed decides what the clients and the nemesis do.
	Seed uint64
	// Kinds of faults. None: the cluster has an easy time.
	Kinds []Kind
	// Lasts is how long the clients are at work, about. Default 20 s.
	Lasts time.Duration
	// Pace stretches the time between two acts of a client. Default: what the environment's
	// CHAOS_PACE says, or 1. A tenth is ten times the load.
	Pace float64
	// Overlap lets faults of links happen at the same time as faults of nodes. Otherwise one
	// fault happens after another.
	Overlap bool
	// Roaming replaces the usual clients by publishers of QoS 2 and many subscribers that move
	// between the nodes all the time. There are no wills.
	Roaming bool
	// Latency gives each link between the nodes its own latency of up to 60 ms.
	Latency bool
	// Presence says that the nodes publish the events of package presence. A client then watches
	// them, and its final view is part of the history.
	Presence bool
	// Tenants says that the nodes run the application [Tenants]. There are then also clients of two
	// tenants, which reach small limits.
	Tenants bool
	// Wills is how long after the work wills may still come. Default 40 s, so that the
	// checker takes those for lost that have not.
	Wills time.Duration
	// Hurry ends that time as soon as all wills have come that must, for runs in real time.
	Hurry bool

	// Store is the one that the nodes share, for the kinds that concern it.
	Store *clustertest.SharedStorage

	tamper tamper
	// onTarget is called before the work starts. It may be nil.
	onTarget func(*simulated)
	// beforeSettling ends other work, whose entries in the log could hide a standstill.
	beforeSettling func()
	// watch records further faults until its context ends. It may be nil.
	watch func(context.Context, *history.Recorder)
	// watchHealth compares the status with the clients' work until its context ends. It may be nil.
	watchHealth func(context.Context, testing.TB, *workload)
}

// Run lets clients work with the cluster while faults happen to it, lets the cluster recover,
// and returns what the clients saw. It fails the test if the cluster does not recover, if
// somebody waits in vain, or if a write to a table is lost.
func Run(t testing.TB, c *clustertest.Cluster, o Options) history.History {
	t.Helper()
	target := newSimulated(c, o)
	if o.onTarget != nil {
		o.onTarget(target)
	}
	editors := startEditors(t, target, o.Seed)
	defer editors.end()
	o.beforeSettling = editors.end
	if cl := c.Node(0).Cluster(); o.Store != nil && cl != nil && clusterapi.StatelessLogOf(cl) != nil {
		target.reader = o.Store.Storage("nemesis")
		o.watch = target.watchMajority
	}
	if o.Store != nil {
		o.watchHealth = target.watchHealth
	}
	h := RunOn(t, withShards(target, o.Seed), o)
	if o.watch != nil {
		target.markNewClusters(h)
		target.trimNames(h)
	}
	editors.check()
	requireOneCluster(t, c)
	checkExchanges(t, c, o)
	return h
}

// checkExchanges fails the test if a node has not forgotten an exchange with a publisher, although
// all of them are over. It would take a later message with the same packet identifier for a
// repetition.
func checkExchanges(t testing.TB, c *clustertest.Cluster, o Options) {
	t.Helper()
	for i := range c.Nodes() {
		if b := c.Node(i).Broker(); b != nil {
			if n := b.Metrics().ExchangesOpen; n > 0 {
				t.Errorf("seed %d: node %d has not forgotten %d exchanges that are over",
					o.Seed, i, n)
			}
		}
	}
}

// RunOn is Run against anything that faults can happen to.
func RunOn(t testing.TB, c Target, o Options) history.History {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	o.Lasts = cmp.Or(o.Lasts, 20*time.Second)
	if o.Pace == 0 {
		o.Pace = paceOf(t, os.Getenv("CHAOS_PACE"))
	}
	if o.Wills == 0 && !o.Roaming {
		o.Wills = 40 * time.Second
	}
	rec := history.NewRecorder()
	w := &workload{rec: rec, seed: o.Seed, tamper: o.tamper, pace: o.Pace, target: c}
	finished := false
	defer func() {
		if !finished { // what does not work ends the test at once
			keep(t, rec.History(), fmt.Sprintf("%s-unfinished", t.Name()))
		}
	}()
	f := &faults{t: t, c: c, rec: rec, herd: &w.herd}
	if o.watch != nil {
		var watching sync.WaitGroup
		watching.Go(func() { o.watch(ctx, rec) })
		defer watching.Wait()
		defer cancel()
	}
	if o.Latency {
		f.spreadLatencies(o.Seed)
	}
	if o.Roaming {
		w.populateRoaming()
	} else {
		w.populate()
	}
	if o.Tenants {
		w.addTenants()
	}
	if o.Presence {
		w.addWatcher()
	}
	err := w.start(ctx)
	defer w.end()
	if err != nil {
		finished = true
		t.Errorf("seed %d: the clients could not begin: %v", o.Seed, err)
		return rec.History()
	}
	if o.watchHealth != nil {
		watchingHealth, stop := context.WithCancel(ctx)
		var watching sync.WaitGroup
		watching.Go(func() { o.watchHealth(watchingHealth, t, w) })
		defer watching.Wait()
		defer stop()
	}
	sleep(ctx, o.Lasts/4)
	w.troubled.Store(len(o.Kinds) > 0)
	schedules := schedulesOf(o, c.Nodes())
	faultsBegan := time.Now()
	f.runAll(ctx, schedules, o.Lasts)
	f.recover(schedules)
	// The backlog grows with the faults' length, and a client with a Receive Maximum of 1 needs a
	// commit for each message of QoS 2 in it.
	patience := 2*time.Minute + time.Since(faultsBegan)
	w.troubled.Store(false)
	sleep(ctx, o.Lasts/4)
	if o.beforeSettling != nil {
		o.beforeSettling()
	}
	if err := w.settle(ctx, patience, o); err != nil {
		t.Errorf("seed %d: the cluster is well again, and %v", o.Seed, err)
	}
	finished = true
	return rec.History()
}

func paceOf(t testing.TB, text string) float64 {
	t.Helper()
	if text == "" {
		return 1
	}
	pace, err := strconv.ParseFloat(text, 64)
	if err != nil || pace <= 0 {
		t.Fatalf("CHAOS_PACE is %q; it takes a number above 0, such as 0.1", text)
	}
	return pace
}

// Verify checks a history. What is wrong is printed with the test, and the whole history is
// left in a file for the command cluster/history/check, in the directory that the
// environment's CHAOS_DIR names, or that for temporary files.
func Verify(t testing.TB, h history.History, name string, o history.Options) {
	t.Helper()
	r := history.Check(h, o)
	if len(r.Violations) == 0 && !t.Failed() {
		t.Logf("%s: %d events, %s", name, len(h), r.Summary)
		return
	}
	var text strings.Builder
	if err := r.Write(&text, h); err != nil {
		t.Errorf("%s: %v", name, err)
	}
	t.Errorf("%s: %d violations; the history is in %s\n%s", name, len(r.Violations),
		keep(t, h, name), &text)
}

// keep leaves a history in a file, for the command cluster/history/check.
func keep(t testing.TB, h history.History, name string) (file string) {
	t.Helper()
	file = filepath.Join(dir(), fmt.Sprintf("shoal-chaos-%s.jsonl",
		strings.ReplaceAll(name, "/", "-")))
	if err := h.WriteFile(file); err != nil {
		t.Errorf("%s: the history cannot be kept: %v", name, err)
	}
	t.Logf("%s: %d events are in %s", name, len(h), file)
	return file
}

func dir() string {
	if d := os.Getenv("CHAOS_DIR"); d != "" {
		return d
	}
	return os.TempDir()
}
