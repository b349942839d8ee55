//go:build linux

package load

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/internal/dev/loadtest/hist"
	"github.com/shoalmq/shoal/internal/dev/loadtest/procstat"
)

// spareFiles is how many descriptors a process needs for other things.
const spareFiles = 200

// connected is what a worker reports once its connections are up.
type connected struct {
	OK      int
	Failed  int
	Subbed  int
	Seconds float64 // first dial to last CONNACK
	Latency hist.Sparse
	Reason  string
}

// checked is what a worker reports in the end.
type checked struct {
	Lost  int // connections that the broker dropped
	Alive int // PINGREQs answered
	CPU   time.Duration
	RSS   int64 // of the worker's process
}

// A worker holds a share of the connections.
type worker struct {
	up      chan connected
	down    chan checked
	err     chan error
	release func()
}

// Conn opens many connections and holds them idle.
func Conn(ctx context.Context, cfg Config) (*Report, error) {
	ctx, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()
	n := cfg.Subscribers
	cfg.Publishers = 0
	perProcess, err := RaiseFileLimit()
	if err != nil {
		return nil, err
	}
	procs := max(cfg.Procs, (n+perProcess-1)/perProcess)
	rep := &Report{
		Title: fmt.Sprintf("conn: %d connections from %d processes, keep-alive %d s, MQTT %s",
			n, procs, cfg.KeepAlive, versionName(cfg.Version)),
	}
	rep.describe(&cfg)
	rep.add("processes", procs, "")

	u := &usage{pids: cfg.PIDs}
	defer u.watch()()
	kernelBefore, _ := procstat.KernelMemory()
	u.start()
	var workers []*worker
	defer func() {
		for _, w := range workers {
			w.release()
		}
	}()
	for i := range procs {
		part := cfg
		part.PIDs = nil // sampled here
		part.Subscribers = n*(i+1)/procs - n*i/procs
		part.ConnectRate = cfg.ConnectRate / float64(procs)
		part.Concurrency = max(1, cfg.Concurrency/procs)
		part.FirstSource = cfg.FirstSource + i*((n/procs+perSource)/perSource)
		var w *worker
		if procs == 1 {
			w = startLocal(ctx, part)
		} else {
			w, err = startProcess(ctx, part)
			if err != nil {
				return rep, err
			}
		}
		workers = append(workers, w)
	}

	var sum connected
	var latency hist.Hist
	for _, w := range workers {
		select {
		case c := <-w.up:
			sum.OK += c.OK
			sum.Failed += c.Failed
			sum.Subbed += c.Subbed
			sum.Seconds = max(sum.Seconds, c.Seconds)
			latency.Merge(c.Latency)
			if sum.Reason == "" {
				sum.Reason = c.Reason
			}
		case err := <-w.err:
			return rep, err
		case <-ctx.Done():
			return rep, ctx.Err()
		}
	}
	u.stop()
	rep.add("connected", sum.OK, "connected")
	rep.add("failed", sum.Failed, "failed")
	if cfg.Subscribe {
		rep.add("subscribed", sum.Subbed, "subscribed")
	}
	rep.add("seconds", round(sum.Seconds, 3), "seconds, first dial to last CONNACK")
	rep.add("conn/s", rate(uint64(sum.OK), int64(sum.Seconds*1e9)), "connections per second")
	rep.quantiles("", &latency, "dial to CONNACK µs")
	if len(cfg.PIDs) > 0 {
		rep.add("broker_cpu_us_per_conn", perUnit(u.used(), uint64(sum.OK)),
			"broker CPU µs per connection")
		rep.add("busiest_cpu_us_per_conn", perUnit(u.busiest, uint64(sum.OK)),
			"of that, in the busiest process")
	}

	if procs == 1 { // otherwise the workers would count as noise
		rep.noise(u)
	}

	before := u.stopCPU
	held := time.Now()
	select {
	case <-time.After(cfg.Hold):
	case <-ctx.Done():
		return rep, ctx.Err()
	}
	u.stop()
	kernelAfter, _ := procstat.KernelMemory()
	if len(cfg.PIDs) > 0 {
		rep.add("broker_idle_cpu_percent",
			round(100*(u.stopCPU-before).Seconds()/time.Since(held).Seconds(), 1),
			"broker CPU % while idle")
		rep.add("broker_rss_mb", mb(u.stopRSS), "broker RSS after the hold, MiB")
		rep.add("broker_rss_peak_mb", mb(u.peak), "broker RSS peak, MiB")
		rep.add("broker_bytes_per_conn", perConn(u.grown(), sum.OK),
			"broker RSS bytes per connection")
	}
	rep.add("kernel_bytes_per_conn",
		perConn(kernelAfter.Slab-kernelBefore.Slab+kernelAfter.TCP-kernelBefore.TCP, sum.OK),
		"kernel bytes per connection, both ends")
	rep.add("machine_bytes_per_conn", perConn(kernelBefore.Available-kernelAfter.Available, sum.OK),
		"machine bytes per connection, all in")

	for _, w := range workers {
		w.release()
	}
	var end checked
	for _, w := range workers {
		select {
		case c := <-w.down:
			end.Lost += c.Lost
			end.Alive += c.Alive
			end.CPU += c.CPU
			end.RSS += c.RSS
		case err := <-w.err:
			return rep, err
		case <-ctx.Done():
			return rep, ctx.Err()
		}
	}
	rep.add("alive", end.Alive, "alive after the hold (answered a ping)")
	rep.add("gen_cpu_us_per_conn", perUnit(end.CPU, uint64(sum.OK)),
		"generator CPU µs per connection")
	rep.add("gen_bytes_per_conn", perConn(end.RSS, sum.OK), "generator RSS bytes per connection")
	if sum.Failed > 0 {
		rep.failf("%d connections failed, the first: %s", sum.Failed, sum.Reason)
	}
	if end.Lost > 0 || end.Alive < sum.OK {
		rep.failf("%d connections lost, %d of %d answered a ping", end.Lost, end.Alive, sum.OK)
	}
	if cfg.Subscribe && sum.Subbed < sum.OK {
		rep.failf("%d of %d subscribed", sum.Subbed, sum.OK)
	}
	return rep, nil
}

func perConn(n int64, conns int) float64 {
	if conns == 0 {
		return 0
	}
	return round(float64(n)/float64(conns), 0)
}

// RaiseFileLimit raises the soft limit of open files as far as allowed, and returns
// how many connections one process can hold.
func RaiseFileLimit() (int, error) {
	var l syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l); err != nil {
		return 0, fmt.Errorf("getrlimit: %w", err)
	}
	l.Cur = l.Max
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &l); err != nil {
		return 0, fmt.Errorf("setrlimit: %w", err)
	}
	n := int(min(l.Max, 1<<24)) - spareFiles
	if n <= 0 {
		return 0, errors.New("the limit of open files is too low")
	}
	return n, nil
}

// hold is a worker: it connects, reports, waits and checks.
func hold(
	ctx context.Context,
	cfg Config,
	up func(connected),
	release <-chan struct{},
) (checked, error) {
	var end checked
	_, err := run(ctx, cfg, func(r *runner) error {
		r.tolerant = true
		r.usage.start()
		var list []*client
		for i := range cfg.Subscribers {
			var s *subscriber
			if cfg.Subscribe {
				s = r.newSubscriber(i, 0, 0, fmt.Sprintf("%s/%s/conn/%d", cfg.Topic, r.id, i))
			} else {
				s = r.newSubscriber(i, 0, 0)
			}
			list = append(list, &s.client)
		}
		began := r.loop.Tick()
		if err := r.connect(list); err != nil {
			return err
		}
		if cfg.Subscribe {
			r.until(10*time.Second, func() bool { return r.subacks >= r.ok })
		}
		c := connected{
			OK: r.ok, Failed: r.failed, Subbed: r.subacks, Latency: r.greetings.Sparse(),
			Seconds: float64(r.lastGreet-began) / 1e9,
		}
		if r.reason != nil {
			c.Reason = r.reason.Error()
		}
		up(c)
		r.until(0, func() bool {
			select {
			case <-release:
				return true
			default:
				return false
			}
		})
		alive := r.ok - r.disconnects
		r.pongs = 0
		r.cfg.KeepAlive = 0 // no other pings now
		for _, c := range list {
			c.ping()
		}
		r.until(20*time.Second, func() bool { return r.pongs >= alive })
		r.usage.stop()
		rss, _, _ := procstat.RSS(os.Getpid())
		end = checked{Lost: r.disconnects, Alive: min(r.pongs, r.ok), CPU: r.usage.self, RSS: rss}
		return r.err
	})
	return end, err
}

func newWorker() *worker {
	return &worker{
		up:   make(chan connected, 1),
		down: make(chan checked, 1),
		err:  make(chan error, 1),
	}
}

func startLocal(ctx context.Context, cfg Config) *worker {
	w := newWorker()
	release := make(chan struct{})
	released := false
	w.release = func() {
		if !released {
			released = true
			close(release)
		}
	}
	go func() {
		end, err := hold(ctx, cfg, func(c connected) { w.up <- c }, release)
		if err != nil {
			w.err <- err
			return
		}
		w.down <- end
	}()
	return w
}

// startProcess runs a worker in a process of its own, since the limit of open
// files is per process.
func startProcess(ctx context.Context, cfg Config) (*worker, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self, WorkerCommand)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	if err := json.NewEncoder(in).Encode(cfg); err != nil {
		return nil, fmt.Errorf("worker process: %w", err)
	}
	w := newWorker()
	w.release = func() { _ = in.Close() }
	go func() {
		dec := json.NewDecoder(out)
		var c connected
		var end checked
		err := dec.Decode(&c)
		if err == nil {
			w.up <- c
			err = dec.Decode(&end)
		}
		if werr := cmd.Wait(); werr != nil {
			err = werr
		}
		if err != nil {
			w.err <- fmt.Errorf("worker process: %w", err)
			return
		}
		w.down <- end
	}()
	return w, nil
}

// WorkerCommand is the hidden command that runs Worker.
const WorkerCommand = "conn-worker"

// Worker is a process started by startProcess: it reads its configuration from
// in, reports to out, and lets its connections go when in ends.
func Worker(ctx context.Context, in io.Reader, out io.Writer) error {
	if _, err := RaiseFileLimit(); err != nil {
		return err
	}
	br := bufio.NewReader(in)
	line, err := br.ReadBytes('\n')
	if err != nil {
		return err
	}
	var cfg Config
	if err := json.Unmarshal(line, &cfg); err != nil {
		return err
	}
	release := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, br)
		close(release)
	}()
	enc := json.NewEncoder(out)
	end, err := hold(ctx, cfg, func(c connected) { _ = enc.Encode(c) }, release)
	if err != nil {
		return err
	}
	return enc.Encode(end)
}
