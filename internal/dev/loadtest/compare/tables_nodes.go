//go:build linux

package compare

import (
	"strconv"
	"strings"
)

var perReturn = Figure{Key: "broker_cpu_us_per_return", Title: "CPU per client", Unit: "µs"}

// idlest returns the share of a figure of CPU time that the least busy process has.
func idlest(f Figure) Figure {
	key := strings.Replace(f.Key, "broker_", "idlest_", 1)
	return Figure{Key: key, Title: "of that, on the idlest node", Unit: f.Unit}
}

// returning has as many clients as one generator can connect.
const returning = "returning --n 19000"

// scalingTable shows what further nodes add. The work of the whole cluster is the same in each
// column, so the rate that it can reach grows as the share of its busiest node falls.
func scalingTable() Table {
	const readings = "pairs --n 900 --rate 3000 --window 1 --batch 1 --size 200 --persistent" + timed
	t := Table{Name: "scaling", Columns: []string{"3", "6", "9"}, Relative: true}
	add := func(id, title string, cell Cell, figures ...Figure) {
		r := Row{ID: id, Title: title, Figures: figures}
		for _, column := range t.Columns {
			cell.Column = column
			cell.Broker = shoal
			cell.Nodes, _ = strconv.Atoi(column)
			r.Cells = append(r.Cells, cell)
		}
		t.Rows = append(t.Rows, r)
	}
	add("scaling-returning", "19,000 clients return to another node, and disconnect",
		Cell{Args: returning}, busiest(perReturn), idlest(perReturn))
	add("scaling-readings", "3,000 readings/s for persistent sessions, replicated log",
		Cell{Args: readings}, busiest(perMessage))
	add("scaling-redis", "the same with Redis, which may be the busiest",
		Cell{Args: readings, Redis: true}, perMessage, idlest(perMessage))
	return t
}
