// Command notices writes the legal notices and the bill of materials for programs of this module.
// The packages and the container image have both.
//
//	go run ./packaging/notices -out DIR [-arch ARCH] [-version VERSION] PACKAGE…
//
// It asks the go command which packages the programs link on Linux without cgo, and reads the
// licences from the module cache. It fails if a module has no licence that it knows, so that
// nothing is shipped whose terms nobody has read.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"
)

func main() {
	out := flag.String("out", ".", "the directory for THIRD-PARTY-NOTICES and sbom.cdx.json")
	arch := flag.String("arch", runtime.GOARCH, "GOARCH of the programs")
	version := flag.String("version", "", "the version of Shoal")
	flag.Parse()
	if flag.NArg() == 0 {
		fmt.Fprintln(os.Stderr, "notices: name the packages of the programs, such as ./cmd/shoal")
		os.Exit(2)
	}
	if err := write(*out, *arch, *version, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "notices:", err)
		os.Exit(1)
	}
}

func write(out, arch, version string, programs []string) error {
	linked, err := listPackages(arch, programs)
	if err != nil {
		return err
	}
	shoal, others, err := findComponents(linked)
	if err != nil {
		return err
	}
	shoal.version = version
	bill, err := billOfMaterials(shoal, others, time.Now())
	if err != nil {
		return err
	}
	//nolint:gosec // the files are documentation for every user
	return errors.Join(
		os.MkdirAll(out, 0o755),
		os.WriteFile(filepath.Join(out, "THIRD-PARTY-NOTICES"), notices(others), 0o644),
		os.WriteFile(filepath.Join(out, "sbom.cdx.json"), bill, 0o644),
	)
}
