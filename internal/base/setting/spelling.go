package setting

// maxCompared is how many bytes of the part in which two texts differ are compared one by one.
const maxCompared = 64

// EditDistance returns how many bytes must be inserted, deleted or replaced to make b of a. For
// long differences it returns more.
func EditDistance(a, b string) int {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	beyond := max(0, len(a)-maxCompared, len(b)-maxCompared)
	a, b = a[:min(len(a), maxCompared)], b[:min(len(b), maxCompared)]
	var row [maxCompared + 1]int
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0]++
		for j := range len(b) {
			if a[i] != b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)] + beyond
}
