package program

import (
	"io/fs"
	"math"
	"os"
	"runtime/debug"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/server/config"
)

const (
	// containerInterval is the time between two readings of the container's limit, which
	// "systemctl set-property" and the resizing of a pod change while the program runs.
	containerInterval = 2 * time.Second
	// containerShare is the percentage of the container's limit that the Go runtime may use. The
	// rest is for the program's code and the kernel's buffers.
	containerShare = 90
	// machineShare is that percentage of the machine's memory, which the system needs too.
	machineShare = 80
)

// memoryLimits derives the memory limits of the broker and of the Go runtime from the settings,
// GOMEMLIMIT, the container and the machine. All sizes are in bytes.
type memoryLimits struct {
	settings *config.Loaded // of the start
	root     fs.FS          // of the file system, with the control groups
	original int64          // the limit with which the Go runtime has started

	process int64  // what the Go runtime may use; math.MaxInt64 if there is no limit
	file    string // from which process comes, if it is the container's limit
	broker  int64  // the argument of shoal.WithMemoryLimit
}

// newMemoryLimits finds the limits, and sets that of the Go runtime until undo is called.
func newMemoryLimits(l *config.Loaded, root fs.FS) memoryLimits {
	m := memoryLimits{settings: l, root: root, original: debug.SetMemoryLimit(-1)}
	m.update()
	return m
}

func (m *memoryLimits) undo() { debug.SetMemoryLimit(m.original) }

// update reads the container's limit, and sets that of the Go runtime. It reports whether the
// limit of the process has changed.
func (m *memoryLimits) update() (changed bool) {
	sizes, isComplete := memory.ReadSizes(m.root)
	process, file := m.ofProcess(sizes)
	if process == m.process || !isComplete && m.process != 0 {
		return false
	}
	m.process = process
	m.file = file
	m.broker = m.settings.MemoryBytes()
	if m.settings.Limits.Memory == config.MemoryAuto && process != math.MaxInt64 {
		m.broker = process
	}
	// The garbage collector runs well below the broker's limit, because garbage alone would
	// otherwise make the broker refuse clients.
	collector := process
	if m.broker > 0 {
		collector = min(process, memory.CollectorLimit(m.broker))
	}
	debug.SetMemoryLimit(collector)
	return true
}

// ofProcess returns GOMEMLIMIT if that is set, and otherwise a share of the container's limit.
// Outside a container, or in one that is larger than the machine, the default is a share of the
// machine.
func (m *memoryLimits) ofProcess(sizes memory.Sizes) (limit int64, file string) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return m.original, ""
	}
	container, machine := sizes.Container, sizes.Machine
	isAuto := m.settings.Limits.Memory == config.MemoryAuto
	switch {
	case isAuto && machine > 0 && (container == 0 || container >= machine):
		return min(m.original, machine/100*machineShare), ""
	case container == 0:
		return m.original, ""
	}
	return container / 100 * containerShare, sizes.File
}

// followContainer applies a changed limit of the container. It runs on the goroutine that reloads
// the configuration, since both set the limits of the broker.
func (a *App) followContainer(b *shoal.Broker) {
	if !a.memory.update() {
		return
	}
	inventory.Of(b).Memory().SetLimit(a.memory.broker)
	// The default sizes of packets and queues follow the memory limit.
	if err := b.SetLimits(a.changedLimits(a.inForce)); err != nil {
		a.Log.Error("limits not changed", "error", err)
	}
	a.Log.Info("the memory limit of the container has changed", "file", a.memory.file,
		"broker_limit", a.memory.broker)
}
