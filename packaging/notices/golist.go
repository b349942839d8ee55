package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// goPackage has the fields of "go list -json" that this program needs.
type goPackage struct {
	ImportPath string
	Dir        string
	Imports    []string
	EmbedFiles []string  // relative to Dir
	Module     *goModule // nil in the standard library
}

type goModule struct {
	Path, Version, Dir string
	Sum                string // as in go.sum
	Main               bool
	Replace            *goModule
}

// toolchain describes the installed Go, whose runtime and library are in each program.
type toolchain struct {
	Root    string `json:"GOROOT"`
	Version string `json:"GOVERSION"`
}

// listPackages returns the programs, and all packages that they link.
func listPackages(arch string, programs []string) (all []goPackage, err error) {
	env := []string{"GOOS=linux", "GOARCH=" + arch, "CGO_ENABLED=0", "GOWORK=off"}
	out, err := runGo(env, append([]string{"list", "-deps", "-json"}, programs...)...)
	if err != nil {
		return nil, err
	}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p goPackage
		if err := d.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		all = append(all, p)
	}
	return all, nil
}

func findToolchain() (t toolchain, err error) {
	out, err := runGo(nil, "env", "-json", "GOROOT", "GOVERSION")
	if err != nil {
		return t, err
	}
	err = json.Unmarshal(out, &t)
	t.Version, _, _ = strings.Cut(t.Version, " ") // experiments may follow
	return t, err
}

func runGo(env []string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(context.Background(), "go", args...) //nolint:gosec // from the build
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w", args[0], err)
	}
	return out, nil
}
