package admin

import (
	"embed"
	"io/fs"
	"net/http"
	"strings"
)

//go:embed page
var pageFiles embed.FS

// policy lets the page load nothing from other servers, and makes the browser refuse every attempt
// to turn a text into markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types 'none'"

// page adds the dashboard. Everybody gets its files, because they have no data, and the form to log
// in is among them.
func (h *Handler) page() {
	_ = fs.WalkDir(pageFiles, "page", func(file string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err // embedded files cause none
		}
		path := strings.Replace(strings.TrimPrefix(file, "page"), "index.html", "{$}", 1)
		h.mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			if who, err := h.identify(r); err != nil && who.role == roleNone && !who.seesFigures {
				h.fail(w, r, err) // wrong credentials are an error here too
				return
			}
			w.Header().Set("Content-Security-Policy", policy)
			w.Header().Set("Referrer-Policy", "no-referrer")
			w.Header().Set("Cache-Control", "no-cache")
			http.ServeFileFS(w, r, pageFiles, file)
		})
		return nil
	})
	// The pages of comqtt. The target is relative, because the handler may be below a prefix.
	h.mux.HandleFunc("GET /dashboard/", func(w http.ResponseWriter, r *http.Request) {
		target := strings.Repeat("../", strings.Count(r.URL.Path, "/")-1)
		switch view := strings.TrimPrefix(r.URL.Path, "/dashboard/"); view {
		case "clients", "subscriptions", "retained", "nodes", "publish":
			target += "#/" + view
		}
		w.Header().Set("Location", target)
		w.WriteHeader(http.StatusFound)
	})
}
