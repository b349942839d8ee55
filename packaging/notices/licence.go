package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/google/licensecheck"
)

// legalFile is a licence, or a notice that a licence asks us to pass on.
type legalFile struct {
	path string // relative to the root of its component
	text string
}

// legalName matches the names of such files. Its first group is set for a licence.
var legalName = regexp.MustCompile(
	`(?i)^(?:(licen[cs]e|copying)|notice|patents|copyright)(?:-[a-z0-9.]+)?(?:\.txt|\.md)?$`)

// allowed has the licences under which we ship code of others, by their identifiers of SPDX.
var allowed = []string{"Apache-2.0", "BSD-2-Clause", "BSD-3-Clause", "ISC", "MIT", "MPL-2.0"}

// readLicences reads the legal files in the directories of c, and identifies its licences.
func (c *component) readLicences() error {
	for _, dir := range slices.Sorted(maps.Keys(c.dirs)) {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, entry := range entries {
			if entry.IsDir() || !legalName.MatchString(entry.Name()) {
				continue
			}
			if err := c.readLegalFile(filepath.Join(dir, entry.Name())); err != nil {
				return err
			}
		}
	}
	if len(c.licences) == 0 {
		return fmt.Errorf("%s has no licence in %s, so we may not ship it; replace the module",
			c.name, c.root)
	}
	slices.Sort(c.licences)
	c.licences = slices.Compact(c.licences)
	return nil
}

func (c *component) readLegalFile(path string) error {
	text, err := os.ReadFile(path) //nolint:gosec // in a module that go list has named
	if err != nil {
		return err
	}
	relative, err := filepath.Rel(c.root, path)
	if err != nil {
		return err
	}
	c.files = append(c.files, legalFile{filepath.ToSlash(relative), string(text)})
	if isLicence := legalName.FindStringSubmatch(filepath.Base(path))[1] != ""; !isLicence {
		return nil
	}
	found := licensecheck.Scan(text).Match
	isUnknown := func(m licensecheck.Match) bool { return !slices.Contains(allowed, m.ID) }
	if len(found) == 0 || slices.ContainsFunc(found, isUnknown) {
		return fmt.Errorf("%s has an unknown licence; read %s, and if Shoal may ship such code, "+
			"add it to allowed in packaging/notices", c.name, path)
	}
	for _, m := range found {
		c.licences = append(c.licences, m.ID)
	}
	return nil
}

// expression returns the licences in the notation of SPDX.
func (c *component) expression() string { return strings.Join(c.licences, " AND ") }
