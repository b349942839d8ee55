package shoalctl

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"golang.org/x/term"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

// The most characters that are shown of a cell to which others are aligned, of any other name, and
// of a text. A client can choose names of 65,535 bytes.
const (
	maxCell = 64
	maxName = 128
	maxText = 500
)

// shortened leaves out the middle of a long text, because names often differ only in their ends.
func shortened(s string, most int) string {
	if r := []rune(s); len(r) > most {
		return string(r[:most/2]) + "…" + string(r[len(r)-most/2+1:])
	}
	return s
}

// word returns a name for a table or a message.
func word(s string) string { return quoted(shortened(s, maxName)) }

// quoted quotes a name if it has spaces, or characters that a terminal would interpret, since
// clients choose their names.
func quoted(s string) string {
	switch {
	case s == "":
		return "-"
	case s == "-" || !utf8.ValidString(s) || strings.ContainsFunc(s, func(r rune) bool {
		return r == ' ' || r == '"' || !unicode.IsPrint(r)
	}):
		return strconv.Quote(s)
	}
	return s
}

// nameInText matches a quoted name, or a word.
var nameInText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\S+`)

func withShortNames(text string) string {
	return nameInText.ReplaceAllStringFunc(text, func(s string) string {
		return shortened(s, maxName)
	})
}

// sentence returns a text that may contain what a client has chosen.
func sentence(s string) string { return escaped(shortened(withShortNames(s), maxText)) }

// escaped escapes the characters of a text that a terminal would interpret.
func escaped(s string) string {
	var b strings.Builder
	for _, r := range s {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}

// preview returns the first characters of a payload.
func preview(p api.Payload, most int) string {
	text := []rune(p.UTF8)
	if len(p.Binary) > 0 {
		text = []rune(fmt.Sprintf("hex:%x", p.Binary))
	}
	if len(text) > most {
		text = append(text[:most], '…')
	}
	return escaped(string(text))
}

func size[N int | int64 | uint64](bytes N) string {
	n := float64(bytes)
	units := []string{"B", "KiB", "MiB", "GiB", "TiB"}
	if n < 1024 {
		return fmt.Sprintf("%.0f B", n)
	}
	for ; n >= 1024 && len(units) > 1; n /= 1024 {
		units = units[1:]
	}
	return fmt.Sprintf("%.1f %s", n, units[0])
}

// span returns a duration in its two largest units.
func span(seconds float64) string {
	switch s := int64(max(seconds, 0)); {
	case s < 60:
		return fmt.Sprintf("%ds", s)
	case s < 3600:
		return fmt.Sprintf("%dm%02ds", s/60, s%60)
	case s < 86400:
		return fmt.Sprintf("%dh%02dm", s/3600, s/60%60)
	default:
		return fmt.Sprintf("%dd%02dh", s/86400, s/3600%24)
	}
}

func since(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return span(time.Since(t).Seconds())
}

func moment(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format(time.DateTime)
}

// counted returns a number with its noun.
func counted(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// flags returns the words whose conditions are true, separated by commas.
func flags(conditions map[string]bool) string {
	var words []string
	for name, set := range conditions {
		if set {
			words = append(words, name)
		}
	}
	slices.Sort(words)
	return word(strings.Join(words, ","))
}

// table aligns rows.
type table struct {
	w   *tabwriter.Writer
	out *bufio.Writer // w writes each cell separately
}

// table starts a table with a heading, whose columns are separated by spaces. It may be empty.
func (c *ctl) table(heading string) table {
	out := bufio.NewWriter(c.out)
	t := table{tabwriter.NewWriter(out, 0, 0, 2, ' ', 0), out}
	if heading != "" {
		t.row(strings.ReplaceAll(heading, " ", "\t"))
	}
	return t
}

// row adds a row. Its last cell stays whole, because it widens no column.
func (t table) row(cells ...any) {
	texts := make([]string, len(cells))
	for i, cell := range cells {
		texts[i] = fmt.Sprint(cell)
		if i < len(cells)-1 {
			texts[i] = shortened(texts[i], maxCell)
		}
	}
	_, _ = fmt.Fprintln(t.w, strings.Join(texts, "\t"))
}

func (t table) flush() error { return cmp.Or(t.w.Flush(), t.out.Flush()) }

// note writes a line to standard error, so that it does not mix with a result.
func (c *ctl) note(format string, args ...any) { _, _ = fmt.Fprintf(c.err, format+"\n", args...) }

// done writes a result as JSON, or else a line.
func (c *ctl) done(result any, format string, args ...any) error {
	if c.json {
		return c.writeJSON(result)
	}
	_, err := fmt.Fprintf(c.out, format+"\n", args...)
	return err
}

func (c *ctl) writeJSON(v any) error {
	e := json.NewEncoder(c.out)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// listing describes a list of the API.
type listing[T any] struct {
	path    string
	query   any         // points to a struct that has paging
	paging  *api.Paging // its Limit is the most items of the whole list; 0 means all
	noun    string      // plural
	heading string
	row     func(T) []any
}

func limitFlag(cmd *cobra.Command, p *api.Paging) {
	cmd.Flags().IntVarP(&p.Limit, "limit", "n", 0, "list at most this `number` (default all)")
}

const pageSize = 1000

// fetch sends one page after another, until the list or ctx ends. The items stay JSON, so that the
// server works on the next page while the caller decodes one.
func (l listing[T]) fetch(ctx context.Context, c *ctl, pages chan<- api.Page[json.RawMessage],
) error {
	defer close(pages)
	limit := l.paging.Limit
	for fetched := 0; ; {
		l.paging.Limit = pageSize
		if limit > 0 {
			l.paging.Limit = min(limit-fetched, pageSize)
		}
		page, err := get[api.Page[json.RawMessage]](ctx, c, l.path, l.query)
		if err != nil {
			return err
		}
		select {
		case pages <- page:
		case <-ctx.Done():
			return ctx.Err()
		}
		fetched += len(page.Items)
		l.paging.Cursor = page.Next
		if page.Next == "" || limit > 0 && fetched >= limit {
			return nil
		}
	}
}

// writePages writes all pages, and returns the number of items and the nodes that did not answer.
func (l listing[T]) writePages(ctx context.Context, c *ctl,
) (written int, missing []string, _ error) {
	pages := make(chan api.Page[json.RawMessage])
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return l.fetch(ctx, c, pages) })
	group.Go(func() error {
		for page := range pages {
			items := make([]T, len(page.Items))
			for i := range items {
				if err := json.Unmarshal(page.Items[i], &items[i]); err != nil {
					return fmt.Errorf("the answer of the server is not understood: %w", err)
				}
			}
			if err := l.writePage(c, items, written == 0); err != nil {
				return err
			}
			written += len(items)
			for _, u := range page.Unanswered {
				missing = append(missing, fmt.Sprintf("%s (%s)", u.Node, u.Reason))
			}
		}
		return nil
	})
	err := group.Wait()
	return written, missing, err
}

// write writes the list as a table or as one JSON array.
func (l listing[T]) write(ctx context.Context, c *ctl) error {
	if l.paging.Limit < 0 {
		return exitf(statusUsage, "--limit must not be negative")
	}
	written, missing, err := l.writePages(ctx, c)
	if err != nil {
		return err
	}
	switch {
	case written == 0 && len(missing) == 0 && c.ifEmpty != nil:
		return c.ifEmpty
	case c.json && written == 0:
		_, err = io.WriteString(c.out, "[]\n")
	case c.json:
		_, err = io.WriteString(c.out, "\n]\n")
	case written == 0:
		c.note("No %s found.", l.noun)
	}
	if written > 0 && l.paging.Cursor != "" {
		c.note("These are the first %d; more may follow.", written)
	}
	slices.Sort(missing)
	if err == nil && len(missing) > 0 {
		return exitf(statusAttention, "the list is incomplete, because these nodes did not answer: %s",
			strings.Join(slices.Compact(missing), ", "))
	}
	return err
}

func (l listing[T]) writePage(c *ctl, items []T, first bool) error {
	if !c.json {
		if !first || len(items) == 0 {
			l.heading = ""
		}
		t := c.table(l.heading)
		for _, item := range items {
			t.row(l.row(item)...)
		}
		return t.flush()
	}
	w := bufio.NewWriter(c.out)
	for i, item := range items {
		data, err := json.Marshal(item)
		if err != nil {
			return err
		}
		before := ","
		if first && i == 0 {
			before = "["
		}
		_, _ = fmt.Fprintf(w, "%s\n  %s", before, data) // Flush has the error
	}
	return w.Flush()
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

var errNotConfirmed = errors.New("nothing was changed")

// confirm asks before something that cannot be undone.
func (c *ctl) confirm(ctx context.Context, format string, args ...any) error {
	what := fmt.Sprintf(format, args...)
	if c.yes {
		return nil
	}
	if !isTerminal(c.in) {
		return exitf(statusUsage, "this would %s; add --yes to do it", what)
	}
	_, _ = fmt.Fprintf(c.err, "This will %s. Continue? [y/N] ", what)
	answers := make(chan string, 1)
	go func() { // a read cannot be cancelled, so after Ctrl-C this ends with the process
		line, _ := bufio.NewReader(c.in).ReadString('\n') // without an answer it is no
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answers:
		if answer == "y" || answer == "yes" {
			return nil
		}
	case <-ctx.Done():
		c.note("")
	}
	return errNotConfirmed
}

// progress shows what state returns until stop is called: on a terminal in one line, and otherwise
// in a new line every few seconds.
func (c *ctl) progress(state func() string) (stop func()) {
	interval := 3 * time.Second
	format := "%s (%s)\n"
	end := ""
	if isTerminal(c.err) {
		interval = 250 * time.Millisecond
		format = "\r\x1b[K%s (%s)"
		end = "\r\x1b[K"
	}
	began := time.Now()
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.Tick(interval); ; {
			select {
			case <-stopped:
				_, _ = io.WriteString(c.err, end)
				return
			case <-tick:
				_, _ = fmt.Fprintf(c.err, format, state(), since(began))
			}
		}
	})
	return func() {
		close(stopped)
		wg.Wait()
	}
}
