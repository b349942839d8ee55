//go:build linux

package compare

import (
	"context"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/loadtest/load"
)

// Config says what to measure.
type Config struct {
	// The programs. A broker whose program is not found is left out.
	Generator, Shoal, Mosquitto, Mochi, Redis string

	Commit string // of Shoal; it may be empty

	Rows, Columns []string // IDs and titles; empty: all
	Runs          int
	Duration      time.Duration // of the scenarios that send messages
	FirstPort     int
	Progress      io.Writer
}

// Setup is what the measurements of one Results have in common.
type Setup struct {
	Versions string
	Machine  string
	Runs     int
	Duration time.Duration
}

// Results are the measurements by row and column.
type Results struct {
	Setup Setup
	Rows  map[string]map[string]*Result
}

// A Result has the runs of one cell.
type Result struct {
	Values map[string][]float64 // by the key of the figure
	// Failure is the error of a run that failed. Such a cell has no figures.
	Failure string `json:",omitempty"`
}

// noiseKey is the share of the machine that other processes used, in percent.
const noiseKey = "noise_percent"

// Run measures the tables. It keeps the other rows of earlier results with the same Setup, so that
// a row can be repeated. After an error it returns what it has measured.
func Run(ctx context.Context, cfg Config, tables []Table, earlier Results) (Results, error) {
	rows, err := selectRows(tables, cfg.Rows, cfg.Columns)
	if err != nil {
		return earlier, err
	}
	if _, err := load.RaiseFileLimit(); err != nil { // the brokers inherit it
		return earlier, err
	}
	programs := make(map[string]string)
	for broker, name := range map[string]string{
		relay: cfg.Generator, shoal: cfg.Shoal, mosquitto: cfg.Mosquitto, mochi: cfg.Mochi,
		redis: cfg.Redis,
	} {
		if path, err := exec.LookPath(name); err != nil {
			fmt.Fprintf(cfg.Progress, "%s is left out: %v\n", broker, err)
		} else if programs[broker], err = filepath.Abs(path); err != nil {
			return earlier, err
		}
	}
	results := Results{
		Setup: Setup{versions(programs, cfg.Commit), machine(), cfg.Runs, cfg.Duration},
		Rows:  make(map[string]map[string]*Result),
	}
	if earlier.Setup == results.Setup && earlier.Rows != nil {
		results.Rows = earlier.Rows
	}
	for _, row := range rows {
		cells := make(map[string]*Result)
		for run := range cfg.Runs {
			for _, cell := range row.Cells {
				if programs[cell.Broker] == "" || cell.Redis && programs[redis] == "" {
					continue
				}
				if run == 0 {
					cells[cell.Column] = &Result{Values: make(map[string][]float64)}
				}
				result := cells[cell.Column]
				if result.Failure != "" {
					continue
				}
				began := time.Now()
				report, err := measure(ctx, &cfg, programs, cell)
				if ctx.Err() != nil {
					return results, ctx.Err()
				}
				fmt.Fprintf(cfg.Progress, "%s, %s, run %d (%.1f s): %s\n", row.ID, cell.Column,
					run+1, time.Since(began).Seconds(), result.add(row.Figures, report, err))
			}
		}
		results.Rows[row.ID] = cells
	}
	return results, nil
}

// add records a run, and describes it.
func (r *Result) add(figures []Figure, report map[string]any, err error) string {
	var words []string
	for _, f := range figures {
		v, ok := report[f.Key].(float64)
		if err == nil && !ok {
			err = errors.New("the report has no " + f.Key)
		}
		r.Values[f.Key] = append(r.Values[f.Key], v)
		words = append(words, f.Title+" "+f.format(v))
	}
	if err != nil {
		*r = Result{Failure: err.Error()}
		return "FAILED: " + r.Failure
	}
	if noise, ok := report[noiseKey].(float64); ok {
		r.Values[noiseKey] = append(r.Values[noiseKey], noise)
		words = append(words, fmt.Sprintf("other processes %.0f %%", noise))
	}
	return strings.Join(words, ", ")
}

func selectRows(tables []Table, ids, columns []string) ([]Row, error) {
	var rows []Row
	var knownRows, knownColumns []string
	for _, t := range tables {
		knownColumns = append(knownColumns, t.Columns...)
		for _, row := range t.Rows {
			knownRows = append(knownRows, row.ID)
			row.Cells = slices.DeleteFunc(slices.Clone(row.Cells), func(c Cell) bool {
				return len(columns) > 0 && !slices.Contains(columns, c.Column)
			})
			if len(row.Cells) > 0 && (len(ids) == 0 || slices.Contains(ids, row.ID)) {
				rows = append(rows, row)
			}
		}
	}
	check := func(kind string, names, known []string) error {
		for _, name := range names {
			if !slices.Contains(known, name) {
				return fmt.Errorf("there is no %s %q; choose from %s", kind, name,
					strings.Join(known, ","))
			}
		}
		return nil
	}
	return rows, errors.Join(check("row", ids, knownRows), check("column", columns, knownColumns))
}

// Arguments returns Args as a list, for scenarios that last d.
func (c Cell) Arguments(d time.Duration) []string {
	return strings.Fields(strings.ReplaceAll(c.Args, "DURATION", d.String()))
}

// measure runs a cell once against a new broker, and returns the report of mqttload.
func measure(ctx context.Context, cfg *Config, programs map[string]string, cell Cell,
) (report map[string]any, err error) {
	d := &deployment{nextPort: cfg.FirstPort}
	if d.dir, err = os.MkdirTemp("", "mqttload"); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(d.dir)) }()
	if cell.Transport == "tls" {
		if d.cert, d.key, err = load.WriteCertificate(d.dir); err != nil {
			return nil, err
		}
	}
	defer d.stop()
	if cell.Redis {
		if err := d.startRedis(ctx, programs[redis]); err != nil {
			return nil, err
		}
	}
	if err := d.start(ctx, programs[cell.Broker], cell); err != nil {
		return nil, err
	}
	file := filepath.Join(d.dir, "report.json")
	args := slices.Concat(cell.Arguments(cfg.Duration), d.args(cell),
		[]string{"--json", file, "--timeout", "10m"})
	output, err := exec.CommandContext(ctx, programs[relay], args...).CombinedOutput()
	if err != nil {
		if found := regexp.MustCompile(`FAILED: (.*)`).FindSubmatch(output); found != nil {
			output = found[1]
		}
		return nil, errors.New(lastLine(fmt.Appendf(nil, "%v\n%s", err, output)))
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return report, json.Unmarshal(text, &report)
}

// versions names the brokers and their versions.
func versions(programs map[string]string, commit string) string {
	var names []string
	if info, err := buildinfo.ReadFile(programs[shoal]); err == nil {
		name := shoal
		if commit != "" {
			name += " at commit " + commit
		}
		names = append(names, name+" ("+info.GoVersion+")")
	}
	help, _ := exec.Command(programs[mosquitto], "-h").Output() // its exit status is 3
	if found := regexp.MustCompile(`version (\S+)`).FindSubmatch(help); found != nil {
		names = append(names, mosquitto+" "+string(found[1]))
	}
	if info, err := buildinfo.ReadFile(programs[mochi]); err == nil {
		names = append(names, mochi+" "+strings.TrimPrefix(info.Main.Version, "v"))
	}
	return strings.Join(names, ", ")
}

func machine() string {
	description := fmt.Sprintf("Linux with %d cores", runtime.NumCPU())
	info, _ := os.ReadFile("/proc/cpuinfo") // the model is optional
	if found := regexp.MustCompile(`model name\s*: (.+)`).FindSubmatch(info); found != nil {
		description += " (" + string(found[1]) + ")"
	}
	return description
}

// ShoalFailures returns an error if a run of Shoal has failed. Failures of others are only results.
func (r Results) ShoalFailures(tables []Table) error {
	var all []error
	for _, t := range tables {
		for _, row := range t.Rows {
			for _, cell := range row.Cells {
				if c := r.Rows[row.ID][cell.Column]; cell.Broker == shoal && c != nil &&
					c.Failure != "" {
					all = append(all, fmt.Errorf("%s, %s: %s", row.ID, cell.Column, c.Failure))
				}
			}
		}
	}
	return errors.Join(all...)
}
