// Command single is a single broker on 127.0.0.1:1883. It has flags, which -h lists, and reads a
// file, which may be comqtt's single.yml. cmd/shoal does the same, and can also be a node.
package main

import (
	"os"

	"github.com/shoalmq/shoal/internal/server/program"
)

func main() { os.Exit(program.Single(os.Args[1:])) }
