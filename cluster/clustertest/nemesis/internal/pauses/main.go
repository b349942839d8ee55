package main

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// sleeper is the file that the overlay adds to the root package, without the list of the points.
//
//go:embed sleeper.go.txt
var sleeper string

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: pauses DIR")
		os.Exit(2)
	}
	if err := run(context.Background(), ".", os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "pauses:", err)
		os.Exit(1)
	}
}

// run writes the overlay for the package in root into dir.
func run(ctx context.Context, root, dir string) error {
	files, err := packageWithPauses(root)
	if err != nil {
		return err
	}
	goroot, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return fmt.Errorf("find the runtime: %w", err)
	}
	path := filepath.Join(strings.TrimSpace(string(goroot)), "src", "runtime", "runtime2.go")
	source, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if files[path], err = withIdleMutexes(source); err != nil {
		return err
	}
	return writeOverlay(dir, files)
}

// packageWithPauses returns the changed files of a package by their paths.
func packageWithPauses(root string) (map[string][]byte, error) {
	paths, err := filepath.Glob(filepath.Join(root, "*.go"))
	if err != nil {
		return nil, err
	}
	files := make(map[string][]byte)
	var all points
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		source, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		if files[path], err = all.addTo(filepath.Base(path), source); err != nil {
			return nil, err
		}
	}
	if len(all) == 0 {
		return nil, errors.New("there are no functions here; run this in the root of the module")
	}
	files[filepath.Join(root, "pausepoints.go")] = fmt.Appendf(nil,
		"%s\nvar pauseNames = %#v\n\nconst pauseCount = %d\n", sleeper, []string(all), len(all))
	return files, nil
}

// withIdleMutexes changes the runtime so that virtual time goes on while a goroutine waits for a
// mutex.
func withIdleMutexes(source []byte) ([]byte, error) {
	const table = "var isIdleInSynctest = [len(waitReasonStrings)]bool{"
	const added = "waitReasonSyncMutexLock: true, waitReasonSyncRWMutexRLock: true, " +
		"waitReasonSyncRWMutexLock: true,"
	if !bytes.Contains(source, []byte(table)) {
		return nil, errors.New("this version of Go has no isIdleInSynctest; adapt withIdleMutexes")
	}
	return bytes.Replace(source, []byte(table), []byte(table+added), 1), nil
}

// writeOverlay writes the files and overlay.json. The files do not end with .go, so that dir is no
// package.
func writeOverlay(dir string, files map[string][]byte) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	replace := make(map[string]string)
	for path, content := range files {
		if path, err = filepath.Abs(path); err != nil {
			return err
		}
		replace[path] = filepath.Join(dir, filepath.Base(path)+".txt")
		if err := os.WriteFile(replace[path], content, 0o600); err != nil {
			return err
		}
	}
	index, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), index, 0o600)
}
