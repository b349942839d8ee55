package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// legalFile is a licence, or a notice that a licence asks us to pass on.
type legalFile struct {
	path string // relative to the root of its component
	text string
}

// legalName matches the names of such files. Its first group is set for a licence.
var legalName = regexp.MustCompile(
	`(?i)^(?:(licen[cs]e|copying)|notice|patents|copyright)(?:-[a-z0-9.]+)?(?:\.txt|\.md)?$`)

// phrases has words that only the text of one licence has, by its identifier of SPDX. These are
// the licences under which we ship code of others.
var phrases = map[string]string{
	"Apache-2.0": "apache license version 2 0",
	"ISC":        "distribute this software for any purpose with or without fee",
	"MIT":        "permission is hereby granted free of charge",
	"MPL-2.0":    "mozilla public license version 2 0",
}

// The two licences of BSD differ only in their third clause.
const (
	bsdPhrase   = "redistribution and use in source and binary forms"
	thirdClause = "to endorse or promote products"
)

var punctuation = regexp.MustCompile(`[^a-z0-9]+`)

// identify returns the licences whose texts a file has.
func identify(text string) (licences []string) {
	// The MPL mentions the licences of GNU too, but does not have their heading.
	if strings.Contains(text, "GENERAL PUBLIC LICENSE") {
		return nil
	}
	words := punctuation.ReplaceAllString(strings.ToLower(text), " ")
	for id, phrase := range phrases {
		if strings.Contains(words, phrase) {
			licences = append(licences, id)
		}
	}
	switch {
	case !strings.Contains(words, bsdPhrase):
	case strings.Contains(words, thirdClause):
		licences = append(licences, "BSD-3-Clause")
	default:
		licences = append(licences, "BSD-2-Clause")
	}
	return licences
}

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
	found := identify(string(text))
	if len(found) == 0 {
		return fmt.Errorf("%s has an unknown licence; read %s, and if Shoal may ship such code, "+
			"add it to phrases in packaging/notices", c.name, path)
	}
	c.licences = append(c.licences, found...)
	return nil
}

// expression returns the licences in the notation of SPDX.
func (c *component) expression() string { return strings.Join(c.licences, " AND ") }
