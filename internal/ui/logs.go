package ui

import (
	"io"
	"net/http"

	corev1 "k8s.io/api/core/v1"
)

// logLines is the number of lines with which a log begins.
const logLines = 300

// serveLog follows the log of a container as plain text.
func (s *Site) serveLog(w http.ResponseWriter, r *http.Request) {
	stream, err := s.openLog(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer stream.Close()
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	out := flushingWriter{w}
	// The browser gets the header at once, since the log may stay empty.
	if err := out.flush(); err != nil {
		return
	}
	_, _ = io.Copy(out, stream) // the page shows that the log has ended, and reconnects
}

func (s *Site) openLog(r *http.Request) (io.ReadCloser, error) {
	clients, err := s.connection.current()
	if err != nil {
		return nil, err
	}
	options := &corev1.PodLogOptions{
		Container: r.PathValue("container"),
		Follow:    true,
		TailLines: new(int64(logLines)),
	}
	pods := clients.Kube.CoreV1().Pods(r.PathValue("namespace"))
	return pods.GetLogs(r.PathValue("pod"), options).Stream(r.Context())
}

// flushingWriter sends each write at once.
type flushingWriter struct {
	response http.ResponseWriter
}

// Write implements io.Writer.
func (w flushingWriter) Write(p []byte) (int, error) {
	n, err := w.response.Write(p)
	if err != nil {
		return n, err
	}
	return n, w.flush()
}

func (w flushingWriter) flush() error {
	return http.NewResponseController(w.response).Flush()
}
