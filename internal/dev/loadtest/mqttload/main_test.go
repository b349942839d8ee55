//go:build integration && linux

package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/loadtest/compare"
)

func TestEachCellIsAValidCommand(t *testing.T) {
	for _, tables := range suites {
		for _, table := range tables {
			for _, row := range table.Rows {
				for _, cell := range row.Cells {
					args := append(cell.Arguments(time.Second), "--pub", "127.0.0.1:0")
					_, _, err := parse(args[0], args[1:])
					require.NoError(t, err, row.ID)
				}
			}
		}
	}
}

func TestDocumentationHasABlockForEachTable(t *testing.T) {
	root := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(root, filepath.Dir(figuresPage)), 0o755))
	pages := []string{"README.md", figuresPage}
	for _, page := range pages {
		text, err := os.ReadFile("../../../../" + page)
		require.NoError(t, err)
		require.NoError(t, write(filepath.Join(root, page), string(text)))
	}
	for name, tables := range suites {
		results := compare.Results{Rows: make(map[string]map[string]*compare.Result)}
		for _, table := range tables {
			for _, row := range table.Rows {
				results.Rows[row.ID] = map[string]*compare.Result{
					table.Columns[1]: {Values: map[string][]float64{row.Figures[0].Key: {7654321}}},
				}
			}
		}
		raw, err := json.Marshal(results)
		require.NoError(t, err)
		require.NoError(t, write(filepath.Join(root, name+".json"), string(raw)))
	}
	require.NoError(t, run([]string{"docs", root, root}))
	for _, page := range append(pages, figuresChart) {
		text, err := os.ReadFile(filepath.Join(root, page))
		require.NoError(t, err)
		require.Contains(t, string(text), "7,654,321", page)
	}
}
