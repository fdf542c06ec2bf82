package kubelethttp

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

const (
	// stalled is how long a transfer of a volume may make no progress.
	stalled = time.Minute
	// discardFor is how long the rest of refused data is read, so that the client receives the reason.
	discardFor = 10 * time.Second
)

// Volumes gives access to the data of the volumes on the node's disk.
type Volumes interface {
	// OpenVolume returns a copy of a volume's data, and how it was made. It fails if pods use the volume, unless
	// they may be paused.
	OpenVolume(ctx context.Context, name string, pause time.Duration) (data io.WriterTo, how string, done func() error, err error)
	// ImportVolume replaces a volume's files by the files of a tar archive, and ExportVolume writes such an archive.
	// Both refuse a volume that is not bound to the claim, unless the import creates the claim. transfer is the
	// ID of the import.
	ImportVolume(ctx context.Context, name string, claim types.UID, transfer string, archive io.Reader) error
	ExportVolume(ctx context.Context, name string, claim types.UID, pause time.Duration, archive io.Writer) error
	// DiscardVolume moves data to the trash that belong to no volume of this node.
	DiscardVolume(ctx context.Context, v *corev1.PersistentVolume) error
	// DeletedVolumes lists the volumes in the trash, and data without a volume. PurgeVolume removes a
	// volume from the trash for good.
	DeletedVolumes() (*corev1.PersistentVolumeList, error)
	PurgeVolume(name string) error
}

// serveVolumes adds the handlers for the volumes' data.
func serveVolumes(v Volumes, handle func(pattern string, h http.HandlerFunc)) {
	const volumes, files, deleted = "/" + volumedata.Path, "/" + volumedata.FilesPath, "/" + volumedata.DeletedPath
	handle("GET "+volumes+"/{name}", func(w http.ResponseWriter, r *http.Request) {
		_, _, done, err := v.OpenVolume(r.Context(), r.PathValue("name"), 0) // only to check that this works
		if err == nil {
			err = done()
		}
		result(w, err)
	})
	handle("GET "+files+"/{name}", func(w http.ResponseWriter, r *http.Request) { sendVolume(w, r, v) })
	handle("PUT "+files+"/{name}", func(w http.ResponseWriter, r *http.Request) { receiveVolume(w, r, v) })
	handle("DELETE "+volumes+"/{name}", func(w http.ResponseWriter, r *http.Request) {
		about, err := described(r)
		if err == nil {
			err = v.DiscardVolume(r.Context(), about)
		}
		result(w, err)
	})
	handle("GET "+deleted, func(w http.ResponseWriter, _ *http.Request) {
		list, err := v.DeletedVolumes()
		if err != nil {
			refuse(w, err)
			return
		}
		answer(w, http.StatusOK, list)
	})
	handle("DELETE "+deleted+"/{name}", func(w http.ResponseWriter, r *http.Request) { result(w, v.PurgeVolume(r.PathValue("name"))) })
}

func result(w http.ResponseWriter, err error) {
	st := apierr.StatusOf(err)
	answer(w, max(int(st.Code), http.StatusOK), st)
}

// sendVolume responds with a volume's data. Without the parameter pause, no pod may use the volume.
func sendVolume(w http.ResponseWriter, r *http.Request, v Volumes) {
	pause := time.Duration(0)
	if text := r.URL.Query().Get("pause"); text != "" {
		var err error
		if pause, err = time.ParseDuration(text); err != nil || pause <= 0 {
			refuse(w, apierr.BadRequest("pause %q: must be a duration such as 1m", text))
			return
		}
	}
	rc := http.NewResponseController(w)
	if err := errors.Join(rc.SetReadDeadline(time.Time{}), rc.SetWriteDeadline(time.Time{})); err != nil {
		refuse(w, apierr.Internal(err))
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	out := &steadyWriter{Writer: w, rc: rc}
	if err := v.ExportVolume(r.Context(), r.PathValue("name"), claimOf(r), pause, out); err != nil && !out.begun {
		refuse(w, err)
	} else if err != nil {
		panic(http.ErrAbortHandler) // break the connection, so that the client notices that the data are incomplete
	}
}

// claimOf returns the UID of the claim for which a request is made.
func claimOf(r *http.Request) types.UID { return types.UID(r.URL.Query().Get("claim")) }

// described returns the volume that a request names, with the spec from its parameter volume.
func described(r *http.Request) (*corev1.PersistentVolume, error) {
	v := &corev1.PersistentVolume{}
	if err := json.Unmarshal([]byte(cmp.Or(r.URL.Query().Get("volume"), "{}")), v); err != nil {
		return nil, apierr.BadRequest("volume: must be a PersistentVolume as JSON: %v", err)
	}
	v.Name = r.PathValue("name")
	return v, nil
}

// receiveVolume creates a volume from the request's body.
func receiveVolume(w http.ResponseWriter, r *http.Request, v Volumes) {
	rc := http.NewResponseController(w)
	if err := errors.Join(rc.EnableFullDuplex(), rc.SetWriteDeadline(time.Time{})); err != nil {
		refuse(w, apierr.Internal(err))
		return
	}
	transfer := r.URL.Query().Get("transfer")
	err := v.ImportVolume(r.Context(), r.PathValue("name"), claimOf(r), transfer, steadyReader{r.Body, rc})
	result(w, err)
	if err != nil && rc.Flush() == nil && rc.SetReadDeadline(time.Now().Add(discardFor)) == nil {
		_, _ = io.Copy(io.Discard, r.Body) // the client has the reason
	}
}

// steadyWriter fails when the client does not read for too long.
type steadyWriter struct {
	io.Writer
	rc    *http.ResponseController
	begun bool
}

// Write implements io.Writer.
func (s *steadyWriter) Write(p []byte) (int, error) {
	s.begun = true
	if err := s.rc.SetWriteDeadline(time.Now().Add(stalled)); err != nil {
		return 0, err
	}
	return s.Writer.Write(p)
}

// steadyReader fails when the client does not send for too long.
type steadyReader struct {
	io.Reader
	rc *http.ResponseController
}

// Read implements io.Reader.
func (s steadyReader) Read(p []byte) (int, error) {
	if err := s.rc.SetReadDeadline(time.Now().Add(stalled)); err != nil {
		return 0, err
	}
	return s.Reader.Read(p)
}
