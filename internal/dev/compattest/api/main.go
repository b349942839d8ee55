// Command api reports the incompatible changes of the exported API, the flags, the configuration
// keys, the HTTP routes and the commands of shoalctl since the last release. It reads the
// descriptions in testdata, so it needs no git history.
//
// With -record COMMIT it writes the descriptions of that commit instead.
//
// It runs at the root of the repository: use make api and make api-record.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/dev/compattest"
)

const (
	module   = "github.com/shoalmq/shoal"
	testdata = "internal/dev/compattest/testdata"
)

func main() {
	apidiff := flag.String("apidiff", "apidiff", "the apidiff program")
	commit := flag.String("record", "", "write the descriptions of this commit")
	flag.Parse()
	var err error
	if *commit != "" {
		err = record(context.Background(), *apidiff, *commit)
	} else {
		err = check(context.Background(), *apidiff)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func record(ctx context.Context, apidiff, commit string) (err error) {
	tree, err := os.MkdirTemp("", "shoal-release")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tree)) }()
	if err := compattest.Checkout(ctx, ".", commit, tree); err != nil {
		return err
	}
	dir, err := filepath.Abs(filepath.Join(testdata, commit))
	if err != nil {
		return err
	}
	// Export data names the source files. -trimpath keeps this machine's directories out of it.
	err = errors.Join(os.MkdirAll(dir, 0o750),
		os.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -trimpath"))
	if err != nil {
		return err
	}
	api := filepath.Join(tree, "api.zip")
	if _, err := compattest.Run(ctx, tree, apidiff, "-m", "-w", api, module); err != nil {
		return err
	}
	if err := pack(api, filepath.Join(dir, "api.zip.zst")); err != nil {
		return err
	}
	lines, err := settings(ctx, tree)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "settings.txt"),
		[]byte(strings.Join(lines, "\n")+"\n"), 0o600)
}

func check(ctx context.Context, apidiff string) error {
	current, err := settings(ctx, ".")
	if err != nil {
		return err
	}
	releases := compattest.Releases()
	last := releases[len(releases)-1]
	if err := checkRelease(ctx, apidiff, filepath.Join(testdata, last), current); err != nil {
		return fmt.Errorf("release %s:\n%w", last, err)
	}
	fmt.Println("compatible with", last)
	return nil
}

// checkRelease compares the working tree, whose settings are current, with the release in dir.
func checkRelease(ctx context.Context, apidiff, dir string, current []string) error {
	released, err := os.ReadFile(filepath.Join(dir, "settings.txt"))
	if err != nil {
		return fmt.Errorf("%w; make api-record writes it", err)
	}
	api, err := unpack(filepath.Join(dir, "api.zip.zst"))
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(api) }()
	// apidiff ends with status 0 whatever it finds, so its report decides.
	report, err := compattest.Run(ctx, ".", apidiff, "-m", "-incompatible", api, module)
	if err != nil {
		return err
	}
	file := filepath.Join(dir, "exceptions.txt")
	exceptions, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return judge(changes(report, compattest.Lines(string(released)), current),
		compattest.Lines(string(exceptions)), file)
}

// changes returns the incompatible changes: those in the report of apidiff, and the released
// settings that are not among the current ones.
func changes(report string, released, current []string) (all []string) {
	for _, line := range compattest.Lines(report) {
		all = append(all, strings.TrimPrefix(line, "- "))
	}
	for _, setting := range released {
		if !slices.Contains(current, setting) {
			all = append(all, "no longer true: "+setting)
		}
	}
	return all
}

// judge fails for a change that is no exception. It also fails for an exception that matches no
// change, which would hide that change if it came back.
func judge(changes, exceptions []string, file string) error {
	var errs []error
	for _, change := range changes {
		if !slices.Contains(exceptions, change) {
			errs = append(errs, errors.New(change))
		}
	}
	if len(errs) > 0 {
		errs = append(errs, fmt.Errorf("these changes are incompatible: undo them, or copy the "+
			"lines to %s with the reason", file))
	}
	for _, exception := range exceptions {
		if !slices.Contains(changes, exception) {
			errs = append(errs, fmt.Errorf("%s: %q matches no change: delete it", file, exception))
		}
	}
	return errors.Join(errs...)
}
