package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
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

// listPackages returns the programs, and all packages that they link.
func listPackages(arch string, programs []string) (all []goPackage, err error) {
	args := append([]string{"list", "-deps", "-json"}, programs...)
	cmd := exec.CommandContext(context.Background(), "go", args...) //nolint:gosec // from the build
	cmd.Env = append(os.Environ(), "GOOS=linux", "GOARCH="+arch, "CGO_ENABLED=0", "GOWORK=off")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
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
