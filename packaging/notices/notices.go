package main

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
)

const preface = `The programs of Shoal contain the following software of others, unchanged.
stdlib is the runtime and the standard library of Go. The texts of all licences
and notices follow the list.

`

// The MPL asks that recipients of a program are told how to get the source of the covered files.
const sourceOffer = `Its source code is available under the Mozilla Public License 2.0.
To get it, run:
    go mod download -json %s@%s
`

// notices returns the text of THIRD-PARTY-NOTICES.
func notices(components []*component) []byte {
	out := bytes.NewBufferString(preface)
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, c := range components {
		_, _ = fmt.Fprintf(table, "%s\t%s\t%s\n", c.name, c.version, c.expression())
	}
	_ = table.Flush() // a Buffer returns no error
	for _, c := range components {
		fmt.Fprintf(out, "\n%s\n%s %s\n", strings.Repeat("=", 80), c.name, c.version)
		if slices.Contains(c.licences, "MPL-2.0") {
			fmt.Fprintf(out, sourceOffer, c.name, c.version)
		}
		for _, file := range c.files {
			text := strings.TrimRight(file.text, "\r\n")
			fmt.Fprintf(out, "\n--- %s ---\n\n%s\n", file.path, text)
		}
	}
	return out.Bytes()
}
