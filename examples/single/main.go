// Command single is a single broker on 127.0.0.1:1883. It has flags, which -h lists, and reads a
// file, which may be comqtt's single.yml. cmd/shoal does the same, and can also be a node.
package main

import (
	"os"

	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/server/program"
)

const usage = `Shoal as one broker. All clients are accepted, unless -password-file or a file says otherwise.

  single -data-dir data
        MQTT on 127.0.0.1:1883, with sessions and retained messages in data/mqtt.db.

  single -conf single.yml
        The settings are in a file, which may be one of comqtt.
`

func main() {
	os.Exit(program.Main(config.Program{Name: "single", Usage: usage}, os.Args[1:],
		program.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr},
		program.CreateSingle, program.RunSingle))
}
