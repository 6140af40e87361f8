package reporting

import (
	"bytes"
	"context"
	"crypto/sha256"
	_ "embed" // for the template and its style
	"encoding/base64"
	"encoding/json"
	"html/template"
	"net/http"
	"sync"

	"mtm/admin/overview"
)

// This file renders the cluster's overview as a read-only HTML page.
//
// The page has no script and loads nothing else, and its Content-Security-Policy forbids both. All text passes through html/template.

var (
	//go:embed page.html
	pageText string
	//go:embed page.css
	styleText string

	page = sync.OnceValue(func() *template.Template { return template.Must(template.New("page").Funcs(formats).Parse(pageText)) })
)

// handlePage adds the page at / and its data at /cluster. self is the node that serves them.
func handlePage(mux *http.ServeMux, self int, collect func(context.Context) overview.Overview) {
	sum := sha256.Sum256([]byte(styleText))
	policy := "default-src 'none'; img-src data:; base-uri 'none'; form-action 'none'; style-src 'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		v := view{Overview: collect(r.Context()), Self: self, Refresh: r.URL.Query().Get("refresh") != "off", Style: template.CSS(styleText)}
		var body bytes.Buffer
		if err := page().Execute(&body, v); err != nil {
			http.Error(w, "could not render the status page: "+err.Error(), http.StatusInternalServerError)
			return
		}
		setHeaders(w, "text/html; charset=utf-8")
		w.Header().Set("Content-Security-Policy", policy)
		_, _ = body.WriteTo(w)
	})
	mux.HandleFunc("GET /cluster", func(w http.ResponseWriter, r *http.Request) {
		setHeaders(w, "application/json")
		_ = json.NewEncoder(w).Encode(collect(r.Context()))
	})
}

func setHeaders(w http.ResponseWriter, contentType string) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
}
