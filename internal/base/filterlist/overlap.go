package filterlist

import (
	"slices"
	"strings"

	"github.com/shoalmq/shoal/topics"
)

// The shape of a filter has one of these letters for each level.
const (
	literal = 'l'
	plus    = 'p'
	hash    = 'h'
)

// overlaps finds the filters of a list that overlap another filter. It stores each filter as a
// name, below a level with its shape. Among the filters of one shape, the wildcards stand in known
// levels, so one search of the names finds those that overlap. A list has few shapes.
type overlaps struct {
	shapes    []string
	positions topics.Names[[]int]
}

func overlapsOf(filters []string) *overlaps {
	x := new(overlaps)
	for i, filter := range filters {
		if filter == "" {
			continue
		}
		shape := shapeOf(filter)
		name := shape + "/" + filter
		earlier, _ := x.positions.Get(name)
		x.positions.SetOwned(name, append(earlier, i))
		x.shapes = append(x.shapes, shape)
	}
	slices.Sort(x.shapes)
	x.shapes = slices.Clone(slices.Compact(x.shapes))
	return x
}

func shapeOf(filter string) string {
	var shape []byte
	for level := range strings.SplitSeq(filter, "/") {
		switch level {
		case "+":
			shape = append(shape, plus)
		case "#":
			shape = append(shape, hash)
		default:
			shape = append(shape, literal)
		}
	}
	return string(shape)
}

// appendTo appends the positions of the filters that overlap filter, in no order. It lets a
// wildcard match a first level that starts with '$' too. It stops once found is longer than most.
func (x *overlaps) appendTo(found []int, filter string, most int) []int {
	levels := strings.Split(filter, "/")
	for _, shape := range x.shapes {
		if query, ok := queryFor(shape, levels); ok && len(found) <= most {
			x.positions.Match(query, func(_ string, positions []int) bool {
				found = append(found, positions...)
				return len(found) <= most
			})
		}
	}
	return found
}

// queryFor returns the filter for the stored names of a shape that overlap a filter with some
// levels. It returns false if the numbers of their levels do not fit.
func queryFor(shape string, levels []string) (_ string, ok bool) {
	query := []string{shape}
	for i := 0; i < len(shape) || i < len(levels); i++ {
		switch {
		case i < len(shape) && shape[i] == hash, i < len(levels) && levels[i] == "#":
			return strings.Join(append(query, "#"), "/"), true
		case i == len(shape), i == len(levels):
			return "", false
		case shape[i] == plus:
			query = append(query, "+")
		default:
			query = append(query, levels[i])
		}
	}
	return strings.Join(query, "/"), true
}
