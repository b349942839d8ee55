package yamlfile

import "go.yaml.in/yaml/v3"

// Whoever reads the tree follows each alias. Aliases of values with aliases multiply, so a small
// file could cost minutes and gigabytes. The expanded size may therefore only be a multiple of the
// file's own size. Both are counted in values, and a long text counts as several.
const (
	expansionBase   = 20_000
	expansionFactor = 20
	bytesPerValue   = 64
)

func weightOf(n *yaml.Node) int { return 1 + len(n.Value)/bytesPerValue }

// ownSize returns the size of a tree without following its aliases.
func ownSize(n *yaml.Node) int {
	size := weightOf(n)
	for _, child := range n.Content {
		size += ownSize(child)
	}
	return size
}

// checkExpansion reports the alias at which the expanded file exceeds its limit.
func (f *file) checkExpansion(root *yaml.Node) {
	if len(f.used) == 0 {
		return
	}
	limit := expansionBase + expansionFactor*ownSize(root)
	sizes := make(map[*yaml.Node]int) // expanded, of the anchors that have ended
	total := 0
	var walk func(n *yaml.Node) bool
	walk = func(n *yaml.Node) bool {
		before := total
		total += weightOf(n)
		if n.Kind == yaml.AliasNode {
			size, hasEnded := sizes[n.Alias]
			total += size
			if !hasEnded || total > limit {
				f.wrong(n, "the aliases up to here make the file too large, with more than %d "+
					"values; use fewer aliases within values that have an anchor", limit)
				return false
			}
		}
		for _, child := range n.Content {
			if !walk(child) {
				return false
			}
		}
		if f.used[n] {
			sizes[n] = total - before
		}
		return true
	}
	walk(root)
}
