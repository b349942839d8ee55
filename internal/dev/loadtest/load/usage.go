//go:build linux

package load

import (
	"math"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/dev/loadtest/procstat"
)

// usage samples what the broker's processes use.
type usage struct {
	pids []int

	mu   sync.Mutex
	cpu  time.Duration
	rss  int64
	peak int64

	startCPU, stopCPU time.Duration
	startRSS, stopRSS int64
	startEach         []time.Duration // CPU time by index in pids
	busiest           time.Duration   // the most that one of the processes has used
	idlest            time.Duration   // the least
	startSelf, self   time.Duration   // the generator's own CPU time
	startAll          map[int]time.Duration
	startSteal        time.Duration
	startTime         time.Time
	other, steal      float64 // percent of the machine that others used, or took
}

// watch samples a few times a second until the returned function is called.
func (u *usage) watch() (stop func()) {
	done := make(chan struct{})
	var sampler sync.WaitGroup
	sampler.Go(func() {
		t := time.NewTicker(200 * time.Millisecond)
		defer t.Stop()
		for {
			select {
			case <-t.C:
				u.sample()
			case <-done:
				return
			}
		}
	})
	return func() {
		close(done)
		sampler.Wait()
	}
}

func (u *usage) sample() {
	var cpu time.Duration
	var rss int64
	for _, pid := range u.pids {
		c, err := procstat.CPU(pid)
		if err != nil {
			return // the process has gone: keep the last figures
		}
		m, _, _ := procstat.RSS(pid)
		cpu += c
		rss += m
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.cpu = cpu
	u.rss = rss
	u.peak = max(u.peak, rss)
}

// cpuNow returns the CPU time of the processes so far.
func (u *usage) cpuNow() time.Duration {
	u.sample()
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.cpu
}

// start and stop bracket the measured part of a run.
func (u *usage) start() {
	u.sample()
	u.startSelf, _ = procstat.CPU(os.Getpid())
	u.startEach = make([]time.Duration, len(u.pids))
	for i, pid := range u.pids {
		u.startEach[i], _ = procstat.CPU(pid)
		_ = procstat.ResetPeak(pid) // otherwise the peak may be an earlier, higher one
	}
	u.startAll = procstat.Processes()
	u.startSteal, _ = procstat.Steal()
	u.startTime = time.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.peak = u.rss
	u.startCPU, u.startRSS = u.cpu, u.rss
}

func (u *usage) stop() {
	u.sample()
	self, _ := procstat.CPU(os.Getpid())
	u.busiest = 0
	u.idlest = math.MaxInt64
	var peaks int64
	for i, pid := range u.pids {
		_, peak, _ := procstat.RSS(pid)
		peaks += peak
		cpu, _ := procstat.CPU(pid) // 0 if the process has gone
		u.busiest = max(u.busiest, cpu-u.startEach[i])
		u.idlest = min(u.idlest, cpu-u.startEach[i])
	}
	all := procstat.Processes()
	steal, _ := procstat.Steal()
	delete(all, os.Getpid())
	for _, pid := range u.pids {
		delete(all, pid)
	}
	var others time.Duration
	for pid, cpu := range all {
		others += max(0, cpu-u.startAll[pid])
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.stopCPU, u.stopRSS, u.peak = u.cpu, u.rss, max(u.peak, peaks)
	u.self = self - u.startSelf
	percent := 100 / (time.Since(u.startTime).Seconds() * float64(runtime.NumCPU()))
	u.other = percent * others.Seconds()
	u.steal = percent * (steal - u.startSteal).Seconds()
}

func (u *usage) used() time.Duration { return u.stopCPU - u.startCPU }

func (u *usage) grown() int64 { return u.stopRSS - u.startRSS }
