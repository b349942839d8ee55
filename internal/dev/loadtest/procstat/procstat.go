//go:build linux

// Package procstat reads what processes have used from /proc.
package procstat

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const tick = 10 * time.Millisecond // USER_HZ is 100 on every Linux port of Go

// CPU returns the user and system time that a process and its threads have used.
func CPU(pid int) (time.Duration, error) {
	// This is the clock of clock_getcpuclockid(3). /proc only counts in steps of 10 ms.
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|2), &ts); err != nil {
		return 0, fmt.Errorf("processor time of process %d: %w", pid, err)
	}
	return time.Duration(ts.Nano()), nil
}

const kernelThread = 0x00200000 // PF_KTHREAD

// stat reads /proc/PID/stat.
func stat(pid string) (flags uint64, cpu time.Duration, err error) {
	b, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return 0, 0, err
	}
	// The command name, in parentheses, may hold anything.
	i := bytes.LastIndexByte(b, ')')
	f := strings.Fields(string(b[i+1:]))
	if i < 0 || len(f) < 13 {
		return 0, 0, fmt.Errorf("/proc/%s/stat: unexpected format", pid)
	}
	flags, err = strconv.ParseUint(f[6], 10, 64)
	if err != nil {
		return 0, 0, fmt.Errorf("/proc/%s/stat: %w", pid, err)
	}
	for _, s := range f[11:13] { // utime, stime
		n, err := strconv.ParseInt(s, 10, 64)
		if err != nil {
			return 0, 0, fmt.Errorf("/proc/%s/stat: %w", pid, err)
		}
		cpu += time.Duration(n) * tick
	}
	return flags, cpu, nil
}

// Processes returns the CPU time of every process that is not a kernel thread.
func Processes() map[int]time.Duration {
	m := map[int]time.Duration{}
	dir, err := os.Open("/proc")
	if err != nil {
		return m
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(0)
	for _, name := range names {
		pid, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		if flags, cpu, err := stat(name); err == nil && flags&kernelThread == 0 {
			m[pid] = cpu
		}
	}
	return m
}

// RSS returns a process's resident set and its peak, in bytes.
func RSS(pid int) (now, peak int64, err error) {
	f, err := keyed(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, 0, err
	}
	return f["VmRSS"], f["VmHWM"], nil
}

// ResetPeak makes the present resident set of a process its peak.
func ResetPeak(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)
}

// Steal returns the time that the machine's processors wanted but the hypervisor
// gave to others.
func Steal() (time.Duration, error) {
	b, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, err
	}
	line, _, _ := strings.Cut(string(b), "\n")
	f := strings.Fields(line) // cpu user nice system idle iowait irq softirq steal
	if len(f) < 9 || f[0] != "cpu" {
		return 0, errors.New("/proc/stat: unexpected format")
	}
	n, err := strconv.ParseInt(f[8], 10, 64)
	return time.Duration(n) * tick, err
}

// Kernel is memory that belongs to no process.
type Kernel struct {
	Available int64 // MemAvailable
	Slab      int64
	TCP       int64 // socket buffers, from /proc/net/sockstat
}

// KernelMemory returns the machine's memory figures.
func KernelMemory() (Kernel, error) {
	f, err := keyed("/proc/meminfo")
	if err != nil {
		return Kernel{}, err
	}
	k := Kernel{Available: f["MemAvailable"], Slab: f["Slab"]}
	b, err := os.ReadFile("/proc/net/sockstat")
	if err != nil {
		return k, err
	}
	for line := range strings.Lines(string(b)) {
		if !strings.HasPrefix(line, "TCP:") {
			continue
		}
		w := strings.Fields(line)
		for i := 1; i+1 < len(w); i += 2 {
			if w[i] == "mem" {
				pages, _ := strconv.ParseInt(w[i+1], 10, 64)
				k.TCP = pages * int64(os.Getpagesize())
			}
		}
	}
	return k, nil
}

// keyed reads a file of "Name:  123 kB" lines.
func keyed(path string) (map[string]int64, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	m := map[string]int64{}
	for line := range strings.Lines(string(b)) {
		k, v, ok := strings.Cut(line, ":")
		w := strings.Fields(v)
		if !ok || len(w) != 2 || w[1] != "kB" {
			continue
		}
		if n, err := strconv.ParseInt(w[0], 10, 64); err == nil {
			m[k] = n << 10
		}
	}
	return m, nil
}
