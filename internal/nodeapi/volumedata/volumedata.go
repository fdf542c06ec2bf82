// Package volumedata gives access to the data of the volumes on the nodes' disks. The control plane uses
// Client, which calls wherry.internal.v1.Node. The command wherry uses Node, which sends HTTP requests to the API's
// proxy subresource of a node; package kubelethttp serves them.
package volumedata

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// The paths of the endpoints, without the volume's name.
const (
	Path        = "volumes"
	DeletedPath = "deletedvolumes"
	FilesPath   = "volumefiles"
)

// Damaged says of a copy that the volume's file system is damaged. Only reads with a pause check that.
const Damaged = "damaged"

// maxAnswer limits the responses that are kept in memory, in bytes.
const maxAnswer = 32 << 20

// Node sends a user's requests to one node. URL is that of the node's proxy subresource.
type Node struct {
	Name      string
	URL       *url.URL
	Transport http.RoundTripper
}

// Check returns an error of kind NotFound if the node lacks a volume's data, and of kind Conflict if they are
// in use.
func (n Node) Check(ctx context.Context, volume string) error {
	return n.do(ctx, http.MethodGet, nil, nil, Path, volume)
}

// TarArgs returns the arguments with which GNU tar creates or extracts an archive on a standard stream, with owners, modes,
// links, holes and extended attributes. The order of an archive, which decides which of two hard links has the content, does not depend on
// the file system.
func TarArgs(operation, dir string, more ...string) []string {
	return append([]string{operation, "--file=-", "--format=posix", "--numeric-owner", "--preserve-permissions", "--sparse",
		"--xattrs", "--xattrs-include=*", "--xattrs-exclude=security.selinux", "--sort=name", "--directory=" + dir}, more...)
}

// TarOutOfSpace reports whether tar's standard error says that the file system is full. tar has one exit code
// for all failures.
func TarOutOfSpace(stderr string) bool {
	return strings.Contains(stderr, "No space left") || strings.Contains(stderr, "Wrote only")
}

// Import gives a volume the files of a tar archive. Existing data move to the trash when the import is complete.
// The node refuses the archive unless transfer is the ID of the import that the volume is waiting for.
// claim is the UID of the volume's claim, if that exists.
func (n Node) Import(ctx context.Context, volume string, claim types.UID, transfer string, archive io.Reader) error {
	query := url.Values{"claim": {string(claim)}, "transfer": {transfer}}
	return n.do(ctx, http.MethodPut, query, archive, FilesPath, volume)
}

// Export returns a volume's files as a tar archive. Pods that use the volume may be paused for up to pause.
// Only io.EOF means that the archive is complete.
// The node refuses a volume that is not bound to the claim with the UID.
func (n Node) Export(ctx context.Context, volume string, claim types.UID, pause time.Duration) (io.ReadCloser, error) {
	query := url.Values{"claim": {string(claim)}, "pause": {pause.String()}}
	resp, err := n.send(ctx, http.MethodGet, query, nil, FilesPath, volume)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// Discard moves data to the trash that belong to no volume of the node. v describes them there.
func (n Node) Discard(ctx context.Context, v *corev1.PersistentVolume) error {
	about, err := json.Marshal(corev1.PersistentVolume{Spec: v.Spec})
	if err != nil {
		return err
	}
	return n.do(ctx, http.MethodDelete, url.Values{"volume": {string(about)}}, nil, Path, v.Name)
}

// Deleted returns the volumes whose data can be restored: those in the trash, the oldest first, and then, without a
// deletionTimestamp, data that belong to no volume of the node.
// Volumes with invalid names are left out and reported in the error.
func (n Node) Deleted(ctx context.Context) ([]corev1.PersistentVolume, error) {
	resp, err := n.send(ctx, http.MethodGet, nil, nil, DeletedPath)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var list corev1.PersistentVolumeList
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxAnswer)).Decode(&list); err != nil {
		return nil, fmt.Errorf("node %s: decode its deleted volumes: %w", n.Name, err)
	}
	return validOnly(n.Name, list.Items)
}

// plainName matches the names that a shell reads literally. Commands that users paste contain them.
var plainName = regexp.MustCompile(`^\w[-.:+=,\w]*$`)

// validOnly removes the volumes with invalid names from a node's list, and reports one of them.
func validOnly(node string, list []corev1.PersistentVolume) (valid []corev1.PersistentVolume, err error) {
	for _, v := range list {
		ref := ptr.Deref(v.Spec.ClaimRef, corev1.ObjectReference{})
		unclaimed := ref.Namespace == "" && ref.Name == ""
		plainClaim := plainName.MatchString(ref.Namespace) && plainName.MatchString(ref.Name)
		validClaim := unclaimed || plainClaim
		if plainName.MatchString(v.Name) && validClaim { // a node is not trusted, and its names are printed
			valid = append(valid, v)
		} else {
			err = fmt.Errorf("node %s lists an invalid name: volume %q of claim %q", node, v.Name, ref.Namespace+"/"+ref.Name)
		}
	}
	return valid, err
}

// missesSomethingElse reports whether a Status says that something other than a volume is missing, such as
// the node. That says nothing about the volume.
func missesSomethingElse(st metav1.Status) bool {
	kind := ptr.Deref(st.Details, metav1.StatusDetails{}).Kind
	aboutData := kind == "persistentvolumes" || kind == SnapshotResource
	return st.Reason == metav1.StatusReasonNotFound && !aboutData
}

// validName reports whether a name is safe to print, and as one segment of a URL's path.
func validName(name string) bool {
	return name != "" && name != "." && name != ".." &&
		!strings.ContainsFunc(name, func(r rune) bool { return r == '/' || r == '%' || !unicode.IsPrint(r) })
}

// Purge removes the data of a deleted volume.
func (n Node) Purge(ctx context.Context, volume string) error {
	return n.do(ctx, http.MethodDelete, nil, nil, DeletedPath, volume)
}

func (n Node) do(ctx context.Context, method string, query url.Values, body io.Reader, path ...string) error {
	resp, err := n.send(ctx, method, query, body, path...)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// send sends a request. Refusals become errors.
func (n Node) send(ctx context.Context, method string, query url.Values, body io.Reader, path ...string) (*http.Response, error) {
	if i := slices.IndexFunc(path, func(name string) bool { return !validName(name) }); i >= 0 {
		return nil, fmt.Errorf("node %s: %q is not the name of a volume", n.Name, path[i])
	}
	at := n.URL.JoinPath(path...)
	at.RawQuery = query.Encode()
	r, err := http.NewRequestWithContext(ctx, method, at.String(), body)
	if err != nil {
		return nil, err
	}
	resp, err := n.Transport.RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", n.Name, err)
	}
	if resp.StatusCode < http.StatusMultipleChoices {
		return resp, nil
	}
	defer resp.Body.Close()
	var st metav1.Status
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxAnswer)).Decode(&st); err != nil || st.Message == "" {
		return nil, fmt.Errorf("node %s: %s", n.Name, resp.Status)
	}
	if missesSomethingElse(st) {
		return nil, fmt.Errorf("node %s: %s", n.Name, st.Message)
	}
	return nil, fmt.Errorf("node %s: %w", n.Name, apierr.FromStatus(st))
}
