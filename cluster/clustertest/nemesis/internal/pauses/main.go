package main

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// sleeper is the package that the overlay adds as internal/pausepoints, without the list of the
// points.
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

// run writes the overlay for the module in root into dir.
func run(ctx context.Context, root, dir string) error {
	files, err := brokerWithPauses(ctx, root)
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
	files[path], err = withIdleMutexes(source)
	if err != nil {
		return err
	}
	return writeOverlay(dir, files)
}

const module = "github.com/shoalmq/shoal"

// caller is the file that the overlay adds to each package with pause points.
const caller = `package %s

import "` + module + `/internal/pausepoints"

func pauseAt(i int) { pausepoints.At(i) }
`

// listed is a package as go list describes it.
type listed struct {
	ImportPath, Name, Dir string
	GoFiles               []string
}

// brokerWithPauses returns the changed and added files by their paths. It changes the root package,
// and those of its internal packages that take locks: the others are called by these.
func brokerWithPauses(ctx context.Context, root string) (map[string][]byte, error) {
	list := exec.CommandContext(ctx, "go", "list", "-deps", "-json=ImportPath,Name,Dir,GoFiles", ".")
	list.Dir = root
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w; run this in the root of the module", err)
	}
	files := make(map[string][]byte)
	var all points
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listed
		if err := d.Decode(&p); err != nil {
			return nil, err
		}
		if p.ImportPath != module && !strings.HasPrefix(p.ImportPath, module+"/internal/") {
			continue
		}
		more := slices.Clip(all)
		changed, err := packageWithPauses(p, &more)
		if err != nil {
			return nil, err
		}
		locks := func(name string) bool { return strings.HasSuffix(name, " locks") }
		if p.ImportPath == module || slices.ContainsFunc(more[len(all):], locks) {
			maps.Copy(files, changed)
			all = more
		}
	}
	files[filepath.Join(root, "internal", "pausepoints", "sleeper.go")] = fmt.Appendf(nil,
		"%s\nvar pauseNames = %#v\n\nconst pauseCount = %d\n", sleeper, []string(all), len(all))
	return files, nil
}

// packageWithPauses returns the files of a package with pause points, and adds these to all.
func packageWithPauses(p listed, all *points) (map[string][]byte, error) {
	files := map[string][]byte{
		filepath.Join(p.Dir, "pausepoints.go"): fmt.Appendf(nil, caller, p.Name),
	}
	for _, name := range p.GoFiles {
		path := filepath.Join(p.Dir, name)
		source, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		files[path], err = all.addTo(p.Name+"/"+name, source)
		if err != nil {
			return nil, err
		}
	}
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
		path, err = filepath.Abs(path)
		if err != nil {
			return err
		}
		replace[path] = filepath.Join(dir,
			filepath.Base(filepath.Dir(path))+"-"+filepath.Base(path)+".txt")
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
