package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// component is a Go module, Go itself, or a library of the dashboard.
type component struct {
	kind          string // the type of its package URL: golang or npm
	name, version string
	sum           string // as in go.sum; may be empty
	root          string // its directory

	dirs     map[string]bool // the directories of what is linked
	uses     map[*component]bool
	files    []legalFile
	licences []string // identifiers of SPDX, all of which apply
}

func newComponent(kind, name, version, root string) *component {
	return &component{
		kind: kind, name: name, version: version, root: root,
		dirs: map[string]bool{root: true}, uses: make(map[*component]bool),
	}
}

// findComponents groups packages by their modules, and reads the licences. others is sorted.
func findComponents(linked []goPackage) (shoal *component, others []*component, err error) {
	version, _, _ := strings.Cut(runtime.Version(), " ") // experiments may follow
	std := &component{kind: "golang", name: "stdlib", version: strings.TrimPrefix(version, "go")}
	byName := map[string]*component{std.name: std}
	byImport := make(map[string]*component)
	for _, p := range linked { // go list names a package after those that it imports
		if p.Module == nil {
			byImport[p.ImportPath] = std
			continue
		}
		m := cmp.Or(p.Module.Replace, p.Module)
		c := byName[m.Path]
		if c == nil {
			c = newComponent("golang", m.Path, m.Version, m.Dir)
			c.sum = m.Sum
			byName[m.Path] = c
		}
		byImport[p.ImportPath] = c
		c.add(p, byImport)
		if m.Main {
			shoal = c
		}
	}
	if shoal == nil {
		return nil, nil, errors.New("no program of this module is named")
	}
	// Linux distributions move Go's licence elsewhere. Go's own modules have the same text.
	if sys := byName["golang.org/x/sys"]; sys != nil {
		std.root = sys.root
		std.dirs = map[string]bool{sys.root: true}
	}
	bundled, err := shoal.splitOffBundled()
	if err != nil {
		return nil, nil, err
	}
	delete(byName, shoal.name)
	others = slices.AppendSeq(bundled, maps.Values(byName))
	slices.SortFunc(others, func(a, b *component) int { return strings.Compare(a.name, b.name) })
	mistakes := []error{shoal.readLicences()}
	for _, c := range others {
		mistakes = append(mistakes, c.readLicences())
	}
	return shoal, others, errors.Join(mistakes...)
}

// add notes that a package of c is linked.
func (c *component) add(p goPackage, byImport map[string]*component) {
	c.addDir(p.Dir)
	for _, file := range p.EmbedFiles {
		c.addDir(filepath.Dir(filepath.Join(p.Dir, file)))
	}
	for _, path := range p.Imports {
		if used := byImport[path]; used != nil && used != c {
			c.uses[used] = true
		}
	}
}

// addDir adds a directory and its parents up to the root. A module often keeps code of others in a
// directory with a licence of its own.
func (c *component) addDir(dir string) {
	for ; !c.dirs[dir]; dir = filepath.Dir(dir) {
		c.dirs[dir] = true
	}
}

// banner is the first line of a minified library, as in /*! https://host/owner/NAME (vVERSION) */.
var banner = regexp.MustCompile(`^/\*! \S+/(\w+) \(v([\d.]+)\)`)

// splitOffBundled returns the libraries that are copied into c, such as that for the dashboard's
// charts. Each has a directory with a licence.
func (c *component) splitOffBundled() (bundled []*component, err error) {
	for dir := range c.dirs {
		if _, err := os.Stat(filepath.Join(dir, "LICENSE")); err != nil || dir == c.root {
			continue
		}
		library, err := bundledLibrary(dir)
		if err != nil {
			return nil, err
		}
		delete(c.dirs, dir)
		c.uses[library] = true
		bundled = append(bundled, library)
	}
	return bundled, nil
}

func bundledLibrary(dir string) (*component, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), ".min.js") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, entry.Name())) //nolint:gosec // in this module
		if err != nil {
			return nil, err
		}
		if match := banner.FindStringSubmatch(string(text)); match != nil {
			return newComponent("npm", strings.ToLower(match[1]), match[2], dir), nil
		}
	}
	return nil, fmt.Errorf("%s has a licence, but no *.min.js that begins with the name and the "+
		"version of its library; teach bundledLibrary in packaging/notices to find them", dir)
}
