package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

// progressInterval is the time between two lines about the progress of an import.
const progressInterval = 250 * time.Millisecond

// generatedPasswords sends what is written to it as lines of the response.
type generatedPasswords struct{ c *call }

// Write implements io.Writer.
func (g generatedPasswords) Write(p []byte) (int, error) {
	return len(p), g.c.send(api.ImportEvent{Kind: "passwords", Passwords: string(p)})
}

// readFile reads the body of an import, unless the memory limit has no space even for that.
func (c usersCall) readFile() ([]byte, error) {
	const copies = 4 // reading needs two, and the import more
	most := max(inventory.Of(c.h.cfg.Broker).Memory().Room(0)/copies, 1<<20)
	data, err := io.ReadAll(io.LimitReader(c.call, min(most, builtin.MaxFileSize)+1))
	if err != nil {
		return nil, badRequestf("the file has not arrived completely: %v", err)
	}
	if int64(len(data)) > most {
		// The sender reads the answer only when it has sent all.
		_, _ = io.CopyN(io.Discard, c.call, builtin.MaxFileSize)
		return nil, &shoal.Error{
			ReasonCode: packets.QuotaExceeded,
			Reason: "nothing was imported: the memory limit leaves no space for a file of this size; " +
				"split the file, or raise the limit (limits.memory, WithMemoryLimit)",
		}
	}
	return data, nil
}

// importFile starts its response when the file has been checked. A later error is in the last line.
func (c usersCall) importFile(ctx context.Context, in api.ImportRequest) (api.ImportEvent, error) {
	data, err := c.readFile()
	if err != nil {
		return api.ImportEvent{}, err
	}
	if err := c.awaitUsers(ctx); err != nil {
		return api.ImportEvent{}, err
	}
	var last time.Time
	o := builtin.ImportOptions{
		Existing: builtin.Existing(in.Existing), DryRun: in.DryRun, PBKDF2: in.PBKDF2,
		RandomPasswords: in.RandomPasswords, Iterations: in.Iterations,
		IgnoreUnknownColumns: in.IgnoreUnknownColumns,
		Progress: func(done, total int) {
			if time.Since(last) >= progressInterval {
				last = time.Now()
				// If the client is gone, ctx ends.
				_ = c.send(api.ImportEvent{Kind: "progress", Done: done, Total: total})
			}
		},
	}
	if in.GeneratePasswords {
		o.Passwords = generatedPasswords{c.call}
	}
	r, err := c.users.Import(ctx, o, builtin.File{
		Name: fmt.Sprintf("%.100s", in.File), Data: data, Format: builtin.Format(in.Format),
	})
	ended := api.ImportEvent{
		Kind: "ended", Created: r.Created, Updated: r.Updated, Unchanged: r.Unchanged, Notes: r.Notes,
	}
	switch {
	case errors.As(err, new(*builtin.ImportError)):
		return ended, badRequestf("%v", err) // which keeps its lines apart
	case err != nil && !c.written:
		return ended, err
	case err != nil:
		c.h.audit(c.call, in, err)
		ended.Error = plain.Replace(err.Error())
	}
	return ended, c.send(ended)
}

func (c usersCall) export(ctx context.Context, in api.ExportRequest) (nothing, error) {
	err := c.awaitUsers(ctx)
	if err == nil {
		err = c.users.Export(ctx, c.call,
			builtin.ExportOptions{Format: builtin.Format(in.Format), Hashes: in.Hashes})
	}
	if err == nil {
		_, err = c.Write(nil) // an empty file is a response too
	}
	return nothing{}, err
}

// awaitUsers keeps a request without a timeout from waiting forever on a node that does not serve.
func (c usersCall) awaitUsers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := c.users.Policy(ctx)
	return err
}
