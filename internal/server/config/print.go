package config

import (
	"fmt"
	"io"
	"reflect"

	"github.com/shoalmq/shoal/internal/base/redact"
)

// Print writes all settings with their origins. Secrets are masked. effective has the values in
// force of settings for which they differ from the configured ones, by key.
func (l *Loaded) Print(w io.Writer, effective map[string]string) error {
	for _, leaf := range allLeaves(&l.Config) {
		if !(Program{Cluster: l.Program.Cluster}).has(leaf.only) {
			continue
		}
		value := text(leaf.value)
		if v, ok := effective[leaf.path]; ok {
			value = v
		}
		switch {
		case leaf.is == "secret" && value != "":
			value = "(secret)"
		case leaf.is == "url" && leaf.value.Kind() == reflect.String: // lists have no secret
			value = redact.URL(value)
		}
		origin := l.origins[leaf.path]
		if origin == "" {
			origin = "default"
		}
		if _, err := fmt.Fprintf(w, "%-58s %-28q # %s\n", leaf.path, value, origin); err != nil {
			return err
		}
	}
	return nil
}

// Changed returns the keys whose values differ between a and b, except in sources and bridges.
func Changed(a, b *Loaded) (paths []string) {
	unnamed := func(c Config) []leaf {
		c.Sources, c.Bridges = nil, nil
		return leaves(&c)
	}
	x, y := unnamed(a.Config), unnamed(b.Config)
	for i := range x {
		if text(x[i].value) != text(y[i].value) {
			paths = append(paths, x[i].path)
		}
	}
	if !reflect.DeepEqual(a.Listeners, b.Listeners) {
		paths = append(paths, "listeners")
	}
	return paths
}
