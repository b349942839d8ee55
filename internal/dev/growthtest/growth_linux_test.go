//go:build integration

package growthtest

import (
	"cmp"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"text/tabwriter"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/loadtest/procstat"
	"github.com/shoalmq/shoal/internal/server/program"
	ctl "github.com/shoalmq/shoal/internal/server/shoalctl"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

var (
	runs     = flag.Int("growth", 0, "measure each row, and take the median of so many `runs`")
	scale    = flag.Int("scale", 1, "`factor` for the usual size of each row")
	profiles = flag.String("profiles", "", "`directory` for a processor profile of each row")
	once     = flag.Bool("once", false, "run the chosen variants in this process, and print their costs")

	server   = programtest.Binary{Name: "shoal", Main: profiled(program.Shoal)}
	shoalctl = programtest.Binary{Name: "shoalctl", Main: ctl.Main}
	embedded = programtest.Binary{Name: "embedded", Main: profiled(runEmbedded)}
)

func TestMain(m *testing.M) { programtest.Main(m, &server, &shoalctl, &embedded) }

// A row is one feature through one interface.
type row struct {
	name   string
	size   int
	work   work
	beside []reference
}

// work prepares n things, and measures the operations on them.
type work func(r *run, n int)

type reference struct {
	name string
	work work
}

// run is one call of a work.
type run struct {
	*testing.T
	pid     int     // of the process that is measured
	isOther bool    // that process is not Shoal
	cost    float64 // in unit
	unit    string
	// The addresses of the broker.
	mqtt, quic, http string
	// dialNode replaces the addresses for a cluster in the process of the test.
	dialNode func() net.Conn
}

// measure adds the processor time that the broker uses during fn.
func (r *run) measure(fn func()) {
	before, err := procstat.CPU(r.pid)
	require.NoError(r, err)
	defer r.profile()()
	fn()
	after, err := procstat.CPU(r.pid)
	require.NoError(r, err)
	r.cost += (after - before).Seconds() * 1000
}

// rounds is how often a row repeats work that takes only a millisecond at the usual size. A single
// round ends before the first garbage collection there, but not at ten times the size.
const rounds = 10

// repeat calls fn for each round, and keeps the average of what fn has measured.
func (r *run) repeat(fn func()) {
	for range rounds {
		fn()
	}
	r.cost /= rounds
}

// A variant is one of the works of a row, at one size.
type variant struct {
	name string
	work work
	size int
}

// variants returns the row at its usual size, at ten times that, and then its references.
func (row row) variants() []variant {
	list := []variant{{"usual", row.work, row.size}, {"large", row.work, 10 * row.size}}
	for _, ref := range row.beside {
		list = append(list, variant{strings.ReplaceAll(ref.name, " ", "-"), ref.work, 10 * row.size})
	}
	return list
}

// costLine is how a run tells its cost and unit to the process that has started it.
const costLine = "cost: %g %s\n"

// run runs a variant as a subtest.
func (v variant) run(t *testing.T) {
	t.Run(v.name, func(t *testing.T) {
		r := &run{T: t, pid: os.Getpid(), unit: "ms"}
		v.work(r, v.size)
		if *once {
			fmt.Printf(costLine, r.cost, r.unit)
		}
	})
}

// cost runs a variant of the row of t in a new process, and returns 0 if it is skipped.
// In one process, a small run would reuse the pages, stacks and goroutines of the last large run,
// so only large runs would pay for them.
func (v variant) cost(t *testing.T) (cost float64, unit string) {
	self, err := os.Executable()
	require.NoError(t, err)
	only := "^" + strings.ReplaceAll(t.Name(), "/", "$/^") + "$/^" + v.name + "$"
	cmd := exec.CommandContext(t.Context(), self, "-test.run", only, "-once",
		"-scale", strconv.Itoa(*scale), "-profiles", *profiles)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	for line := range strings.Lines(string(out)) {
		_, _ = fmt.Sscanf(line, costLine, &cost, &unit) // other lines change nothing
	}
	return cost, unit
}

// maxGrowth is how much a cost may grow for ten times the work. Ten times the data also misses the
// processor's caches more often, so a linear cost can grow by well over ten, while a scan gives 100.
const maxGrowth = 25

// series has the results of the runs of a row.
type series struct {
	usual, large, growth []float64
	beside               [][]float64 // for each reference
	unit                 string
}

// measureRow measures a row at its size, at ten times that, and beside its references. The runs
// take turns, since the speed of a machine drifts. ok is false if the row was skipped.
func measureRow(t *testing.T, row row) (s series, ok bool) {
	s.beside = make([][]float64, len(row.beside))
	variants := row.variants()
	for range *runs {
		usual, unit := variants[0].cost(t)
		large, _ := variants[1].cost(t)
		if usual == 0 || large == 0 {
			return s, false
		}
		s.usual, s.large, s.unit = append(s.usual, usual), append(s.large, large), unit
		s.growth = append(s.growth, large/usual)
		for j, ref := range variants[2:] {
			plain, _ := ref.cost(t)
			s.beside[j] = append(s.beside[j], plain)
		}
	}
	return s, true
}

func median(list []float64) float64 { return slices.Sorted(slices.Values(list))[len(list)/2] }

// A line of the report has a ratio, and what was divided.
type line struct {
	ratio float64
	text  string
}

func report(head string, lines []line) {
	slices.SortFunc(lines, func(a, b line) int { return cmp.Compare(b.ratio, a.ratio) })
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "\n%s\n", head)
	for _, l := range lines {
		fmt.Fprintf(w, "%.2f\t%s\n", l.ratio, l.text)
	}
	_ = w.Flush()
}

// TestGrowth only shows that some rows work, unless it has the flag -growth.
func TestGrowth(t *testing.T) {
	rows := slices.Concat(mqttRows(), goRows(), operatorRows(), rightsRows(), crowdRows())
	if *runs == 0 && !*once {
		for _, row := range longtest.Some(t, 4, rows) {
			variant{row.name, row.work, max(2, row.size/100)}.run(t)
		}
		return
	}
	var grown, compared []line
	for _, row := range rows {
		row.size *= *scale
		t.Run(row.name, func(t *testing.T) {
			if *once {
				for _, v := range row.variants() {
					v.run(t)
				}
				return
			}
			s, ok := measureRow(t, row)
			if !ok {
				return
			}
			text := fmt.Sprintf("%s\t%d\t%.1f %s\t%.1f %[4]s",
				row.name, row.size, median(s.usual), s.unit, median(s.large))
			t.Log(text)
			assert.LessOrEqual(t, median(s.growth), float64(maxGrowth), "look for a scan in its profile")
			grown = append(grown, line{median(s.growth), text})
			for i, ref := range row.beside {
				if plain := median(s.beside[i]); plain > 0 {
					compared = append(compared,
						line{median(s.large) / plain, row.name + "\t" + ref.name})
				}
			}
		})
	}
	report("Growth\tRow\tSize\tCost\tAt ten times the size", grown)
	report("Ratio\tRow\tDivided by", compared)
}
