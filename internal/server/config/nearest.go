package config

import "github.com/shoalmq/shoal/internal/base/setting"

// nearest returns the name with the smallest distance to written, or "" if all names are too
// different.
func nearest(written string, names []string) (best string) {
	const most = 3
	least := min(most, (len(written)+1)/2) + 1
	for _, name := range names {
		if n := setting.EditDistance(written, name); n < least {
			least, best = n, name
		}
	}
	return best
}
