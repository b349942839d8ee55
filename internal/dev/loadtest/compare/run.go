//go:build linux

package compare

import (
	"context"
	"debug/buildinfo"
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

	"github.com/shoalmq/shoal/internal/dev/loadtest/load"
)

// Config says what to measure.
type Config struct {
	// The programs. A broker whose program is not found is left out.
	Generator, Shoal, Mosquitto, Mochi, FlashMQ, RMQTT, Redis string
	// Earlier is another build of Shoal, or "".
	Earlier string

	Commit, EarlierCommit string // they may be empty

	Rows, Columns []string // IDs and titles; empty: all
	// A row has at least Runs runs, and up to MostRuns until its figures are steady.
	Runs, MostRuns int
	Duration       time.Duration // of the scenarios that send messages
	Ports          []int         // the brokers take the first that are free
	Progress       io.Writer
}

// Setup is what the measurements of one Results have in common.
type Setup struct {
	Versions string
	Machine  string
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

// runs returns the values of a figure in the order of their runs. r may be nil.
func (r *Result) runs(f Figure) []float64 {
	if r == nil {
		return nil
	}
	return r.Values[f.Key]
}

// noiseKey is the share of the machine that other processes used, in percent.
const noiseKey = "noise_percent"

// Run measures the tables. It keeps the other rows of earlier results with the same Setup, so that
// a row can be repeated. After an error it returns what it has measured.
func Run(ctx context.Context, cfg Config, tables []Table, before Results) (Results, error) {
	rows, err := selectRows(tables, cfg.Rows, cfg.Columns)
	if err != nil {
		return before, err
	}
	if _, err := load.RaiseFileLimit(); err != nil { // the brokers inherit it
		return before, err
	}
	programs, err := cfg.findPrograms()
	if err != nil {
		return before, err
	}
	if slices.ContainsFunc(rows, func(r Row) bool { return r.Together }) && programs[earlier] == "" {
		return before, errors.New("there is nothing to compare with; name the program of an " +
			"earlier Shoal with --earlier, or with EARLIER for make")
	}
	results := Results{
		Setup: Setup{versions(programs, &cfg), machine(), cfg.Duration},
		Rows:  make(map[string]map[string]*Result),
	}
	if before.Setup == results.Setup && before.Rows != nil {
		results.Rows = before.Rows
	}
	for _, row := range rows {
		cells, err := measureRow(ctx, &cfg, programs, row)
		if err != nil {
			return results, err
		}
		results.Rows[row.ID] = cells
	}
	return results, nil
}

// findPrograms returns the absolute paths of the programs that are installed.
func (cfg *Config) findPrograms() (map[string]string, error) {
	programs := make(map[string]string)
	for broker, name := range map[string]string{
		relay: cfg.Generator, shoal: cfg.Shoal, earlier: cfg.Earlier, mosquitto: cfg.Mosquitto,
		mochi: cfg.Mochi, flashMQ: cfg.FlashMQ, rmqtt: cfg.RMQTT, redis: cfg.Redis,
	} {
		path, err := exec.LookPath(name)
		switch {
		case name == "":
		case err != nil && broker == earlier: // it has no default, so somebody has asked for it
			return nil, fmt.Errorf("the earlier build of Shoal: %w", err)
		case err != nil:
			fmt.Fprintf(cfg.Progress, "%s is left out: %v\n", broker, err)
		default:
			programs[broker], err = filepath.Abs(path)
			if err != nil {
				return nil, err
			}
		}
	}
	return programs, nil
}

// measureRow runs the cells of a row in turns, or all at once. It fails only if ctx ends.
func measureRow(ctx context.Context, cfg *Config, programs map[string]string, row Row,
) (map[string]*Result, error) {
	results := make(map[string]*Result)
	cells := slices.DeleteFunc(slices.Clone(row.Cells), func(c Cell) bool {
		return programs[c.Broker] == "" || c.Redis && programs[redis] == ""
	})
	for _, cell := range cells {
		results[cell.Column] = &Result{Values: make(map[string][]float64)}
	}
	atOnce := 1
	if row.Together {
		atOnce = max(1, len(cells))
	}
	for run := 0; run < cfg.Runs || run < cfg.MostRuns && !isSteady(row, results); run++ {
		cells = slices.DeleteFunc(cells, func(c Cell) bool { return results[c.Column].Failure != "" })
		if row.Together { // so that none is always the one that starts first
			slices.Reverse(cells)
		}
		for turn := range slices.Chunk(cells, atOnce) {
			began := time.Now()
			outcomes := measure(ctx, cfg, programs, turn, row.Together)
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			for i, cell := range turn {
				fmt.Fprintf(cfg.Progress, "%s, %s, run %d (%.1f s): %s\n", row.ID, cell.Column,
					run+1, time.Since(began).Seconds(),
					results[cell.Column].add(row.Figures, outcomes[i].report, outcomes[i].err))
			}
		}
	}
	return results, nil
}

// isSteady reports whether the figures of a row, or the ratios of cells that run together, have a
// small spread. It does not ask that of the latency, which a single pause of the machine decides.
func isSteady(row Row, results map[string]*Result) bool {
	if row.Together {
		return !slices.ContainsFunc(row.Figures, func(f Figure) bool {
			ratio, _ := divide(results[shoal].runs(f), results[earlier].runs(f))
			return ratio.spread > steadyRatioSpread
		})
	}
	for _, result := range results {
		for _, f := range row.Figures {
			runs := result.runs(f)
			if !f.isLatency() && len(runs) > 0 && summarise(runs).spread > steadySpread {
				return false
			}
		}
	}
	return true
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

// versions names the brokers and their versions.
func versions(programs map[string]string, cfg *Config) string {
	var names []string
	for _, build := range [][2]string{{shoal, cfg.Commit}, {earlier, cfg.EarlierCommit}} {
		name, commit := build[0], build[1]
		if info, err := buildinfo.ReadFile(programs[name]); err == nil {
			if commit != "" {
				name += " at commit " + commit
			}
			names = append(names, name+" ("+info.GoVersion+")")
		}
	}
	version := regexp.MustCompile(`\d+\.\d+\.\d+`)
	for _, ask := range [][2]string{
		{mosquitto, "-h"}, {flashMQ, "--version"}, {rmqtt, "--version"},
	} {
		name, flag := ask[0], ask[1]
		if programs[name] != "" {
			answer, _ := exec.Command(programs[name], flag).Output() // mosquitto exits with 3
			names = append(names, strings.TrimSpace(name+" "+string(version.Find(answer))))
		}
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
