package program

import (
	"go/build"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// noDrivers has the public packages that the program has no reason to import.
var noDrivers = map[string]string{
	"bridge/document": "it is the format of what other bridges send",
	"storage/memory":  "it is for tests; the storage memory is a broker without a store",
}

// Whatever a public package can do, the file can say: the program itself uses each driver.
func TestEveryDriverHasAWayIn(t *testing.T) {
	program, err := build.ImportDir(".", 0)
	require.NoError(t, err)
	for _, family := range []string{"auth", "bridge", "hook", "listen", "storage"} {
		dirs, err := filepath.Glob("../../../" + family + "/*")
		require.NoError(t, err)
		require.NotEmpty(t, dirs)
		for _, dir := range dirs {
			name := family + "/" + filepath.Base(dir)
			if p, _ := build.ImportDir(dir, 0); len(p.GoFiles) == 0 || noDrivers[name] != "" ||
				strings.HasSuffix(name, "test") {
				continue
			}
			assert.Contains(t, program.Imports, "github.com/shoalmq/shoal/"+name,
				"give %s a type or a key in package config, and create it here", name)
		}
	}
}
