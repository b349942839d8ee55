//go:build integration

package processtest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// browser is a tab of a headless Chromium. The test fails if the page throws an exception or breaks
// its Content Security Policy.
type browser struct {
	t   *testing.T
	ctx context.Context //nolint:containedctx // it is the tab, for chromedp
}

func newBrowser(t *testing.T) *browser {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(testservers.Tool(t, "chromium")), chromedp.StartTimeout(patience),
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))
	ctx, stop := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, closeTab := chromedp.NewContext(ctx)
	messages := chromedp.Console(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			if !strings.Contains(m.Text, "Failed to load resource") && m.Type != "debug" &&
				!strings.HasPrefix(m.Text, "[DOM]") {
				t.Errorf("the console has: %v", m)
			}
		}
	})
	t.Cleanup(func() {
		closeTab()
		stop()
		wg.Wait()
	})
	b := &browser{t, ctx}
	b.do(chromedp.EmulateViewport(1440, 860))
	return b
}

// in returns the same tab for a subtest.
func (b *browser) in(t *testing.T) *browser { return &browser{t, b.ctx} }

func run[T any](b *browser, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	require.NoError(b.t, err)
	return result
}

func (b *browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	run(b, chromedp.Steps(steps...))
}

// await waits until an expression is true.
func (b *browser) await(expression string) {
	b.t.Helper()
	_, err := chromedp.Run(b.ctx, chromedp.Poll[bool]("!!("+expression+")",
		chromedp.WithPollingInterval(20*time.Millisecond), chromedp.WithPollingTimeout(patience)))
	if err != nil {
		b.shoot("failure")
		require.NoError(b.t, err, "%s\n%s", expression,
			run(b, chromedp.Evaluate[string]("document.body.innerText")))
	}
}

// element returns an expression for the first visible element of a selector that contains a text.
func element(selector, text string) string {
	arguments, _ := json.Marshal([]string{selector, text}) //nolint:errchkjson // texts cannot fail
	return fmt.Sprintf(`(([selector, text]) => [...document.querySelectorAll(selector)]
		.find((e) => e.checkVisibility() && e.textContent.includes(text)))(%s)`, arguments)
}

func (b *browser) see(selector, text string) {
	b.t.Helper()
	b.await(element(selector, text))
}

func (b *browser) miss(selector, text string) {
	b.t.Helper()
	b.await("!" + element(selector, text))
}

func (b *browser) click(selector, text string) {
	b.t.Helper()
	b.see(selector, text)
	b.do(chromedp.Click(chromedp.JSPath(element(selector, text))))
}

// open goes to a view through its group, and waits until it is shown.
func (b *browser) open(view string) {
	b.t.Helper()
	group := `.groups a[title*="` + view + `"]`
	b.click(group, "")
	b.see(group+"[aria-current]", "")
	if view != "Overview" {
		b.click(".views a", view)
		b.see(".views a[aria-current]", view)
	}
}

// fill replaces the text of a field by typing. "\r" is the key Enter.
func (b *browser) fill(name, keys string) {
	b.t.Helper()
	field := element(`:is(dialog, main:not(:has(~ dialog))) [name="`+name+`"]`, "")
	b.await(field)
	b.do(chromedp.Evaluate[chromedp.Void](field+".select()"), chromedp.Focus(chromedp.JSPath(field)),
		chromedp.KeyEvent(keys))
}

// confirm presses a button of the open dialog, and waits until that has closed.
func (b *browser) confirm(verb string) {
	b.t.Helper()
	b.click("dialog button[type=submit]", verb)
	b.miss("dialog", "")
}

// shoot saves a picture, if SHOAL_TEST_SCREENSHOTS names a directory.
func (b *browser) shoot(name string) {
	if dir := os.Getenv("SHOAL_TEST_SCREENSHOTS"); dir != "" {
		//nolint:gosec // the developer has named the directory
		require.NoError(b.t, os.WriteFile(filepath.Join(dir, name+".png"),
			run(b, chromedp.FullScreenshot(100)), 0o600))
	}
}
