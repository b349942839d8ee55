package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testcache"
)

// This test also fails when a module with an unknown licence is added to the programs.
func TestNoticesOfThePrograms(t *testing.T) {
	longtest.Only(t, "it classifies the licences of a hundred modules")
	const module = "github.com/shoalmq/shoal"
	testcache.DependOn(t, "../../go.mod")
	out := t.TempDir()
	programs := []string{module + "/cmd/shoal", module + "/cmd/shoalctl"}
	require.NoError(t, write(out, "amd64", "1.0.0+git1", programs))
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(out, name))
		require.NoError(t, err)
		return string(text)
	}
	text := read("THIRD-PARTY-NOTICES")
	for _, pattern := range []string{
		`(?m)^github.com/hashicorp/raft +v\S+ +MPL-2.0$`,
		`go mod download -json github.com/hashicorp/raft@v`,
		`(?m)^stdlib +1\.\S+ +BSD-3-Clause$`,
		`(?m)^uplot +[\d.]+ +MIT$`,
		`--- NOTICE ---`,
		`--- internal/arenaskl/LICENSE ---`, // pebble has code of others
	} {
		require.Regexp(t, pattern, text)
	}
	require.NotContains(t, text, "github.com/stretchr/testify", "only tests use it")

	type entry struct{ Name, Purl string }
	var bill struct {
		Metadata     struct{ Component entry }
		Components   []entry
		Dependencies []struct{ DependsOn []string }
	}
	require.NoError(t, json.Unmarshal([]byte(read("sbom.cdx.json")), &bill))
	require.Equal(t, "pkg:golang/"+module+"@1.0.0%2Bgit1", bill.Metadata.Component.Purl)
	listed := make(map[string]bool)
	for _, c := range bill.Components {
		require.Contains(t, text, "=\n"+c.Name+" ")
		listed[c.Purl] = true
	}
	used := make(map[string]bool)
	for _, d := range bill.Dependencies {
		for _, purl := range d.DependsOn {
			used[purl] = true
		}
	}
	require.Equal(t, listed, used)
}

func TestModuleWithoutAKnownLicence(t *testing.T) {
	text, err := os.ReadFile("../../admin/page/uplot/LICENSE")
	require.NoError(t, err)
	mit := string(text)
	const gpl = "\nParts are under https://www.gnu.org/licenses/agpl.txt\n"
	for said, files := range map[string]map[string]string{
		"has no licence":         {"NOTICE": mit, "license.go": mit},
		"has an unknown licence": {"LICENSE.md": "All rights reserved."},
		"COPYING, and if":        {"LICENSE": mit, "COPYING": mit + gpl},
	} {
		dir := t.TempDir()
		for name, text := range files {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		}
		err := newComponent("golang", "example.org/m", "v1.0.0", dir).readLicences()
		require.ErrorContains(t, err, "example.org/m")
		require.ErrorContains(t, err, said)
	}
}
