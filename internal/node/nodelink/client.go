package nodelink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	resourcev1 "k8s.io/api/resource/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Client calls the control plane as this node, over the connection of the primary session. Its calls fail at once while no
// member can be reached.
type Client struct{ sessions *sessionSet }

// RequestToken requests a token for a service account.
func (c *Client) RequestToken(
	ctx context.Context, namespace, account string, want *authenticationv1.TokenRequest,
) (*authenticationv1.TokenRequest, error) {
	out := &authenticationv1.TokenRequest{}
	t := &wherryv1.Target{Version: "v1", Resource: "serviceaccounts", Namespace: namespace, Name: account, Subresource: "token"}
	return out, c.create(ctx, t, want, out)
}

// RequestCertificate creates a request for a pod's certificate.
func (c *Client) RequestCertificate(
	ctx context.Context, r *certificatesv1.PodCertificateRequest,
) (*certificatesv1.PodCertificateRequest, error) {
	out := &certificatesv1.PodCertificateRequest{}
	t := &wherryv1.Target{Group: certificatesv1.GroupName, Version: "v1", Resource: "podcertificaterequests", Namespace: r.Namespace}
	return out, c.create(ctx, t, r, out)
}

// ReviewToken asks the API which user a token belongs to.
func (c *Client) ReviewToken(ctx context.Context, r *authenticationv1.TokenReview) (*authenticationv1.TokenReview, error) {
	out := &authenticationv1.TokenReview{}
	return out, c.create(ctx, &wherryv1.Target{Group: authenticationv1.GroupName, Version: "v1", Resource: "tokenreviews"}, r, out)
}

// ReviewAccess asks the API whether a user may perform an action.
func (c *Client) ReviewAccess(ctx context.Context, r *authorizationv1.SubjectAccessReview) (*authorizationv1.SubjectAccessReview, error) {
	out := &authorizationv1.SubjectAccessReview{}
	return out, c.create(ctx, &wherryv1.Target{Group: authorizationv1.GroupName, Version: "v1", Resource: "subjectaccessreviews"}, r, out)
}

// Identify asks the control plane which user a client certificate (DER) belongs to.
func (c *Client) Identify(ctx context.Context, certificate []byte) (authenticationv1.UserInfo, error) {
	var u authenticationv1.UserInfo
	conn, err := c.sessions.primaryConn()
	if err != nil {
		return u, err
	}
	resp, err := internalv1.NewMembershipClient(conn).Identify(ctx, &internalv1.IdentifyRequest{Certificate: certificate})
	u.Username = resp.GetUser()
	u.Groups = resp.GetGroups()
	return u, apierr.FromGRPC(err)
}

// Renew asks for a new certificate of this node.
func (c *Client) Renew(ctx context.Context, csr []byte) ([]byte, error) {
	conn, err := c.sessions.primaryConn()
	if err != nil {
		return nil, err
	}
	r, err := internalv1.NewMembershipClient(conn).Renew(ctx, &internalv1.RenewRequest{Csr: csr})
	return r.GetCertificate(), apierr.FromGRPC(err)
}

// Find implements images.Peers.
func (c *Client) Find(ctx context.Context, reference string, logins []string) (map[string][]string, error) {
	conn, err := c.sessions.primaryConn()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r, err := internalv1.NewPeerImagesClient(conn).FindImage(ctx, &internalv1.FindImageRequest{Reference: reference, Logins: logins})
	found := map[string][]string{}
	for _, h := range r.GetHolders() {
		found[h.GetNode()] = h.GetLogins()
	}
	return found, apierr.FromGRPC(err)
}

// Fetch implements images.Peers.
func (c *Client) Fetch(ctx context.Context, w io.Writer, node, reference string, logins []string, digest string) error {
	conn, err := c.sessions.primaryConn()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := internalv1.NewPeerImagesClient(conn).FetchBlob(ctx, &internalv1.FetchBlobRequest{
		Image: &internalv1.FindImageRequest{Reference: reference, Logins: logins}, Node: node, Digest: digest,
	})
	for err == nil {
		var m *internalv1.FetchBlobResponse
		if m, err = stream.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err == nil {
			if _, err := w.Write(m.GetData()); err != nil {
				return err
			}
		}
	}
	return apierr.FromGRPC(err)
}

// Patch changes an object as this node. patch is encoded as JSON.
func (c *Client) Patch(ctx context.Context, t *wherryv1.Target, kind wherryv1.PatchType, patch any) error {
	conn, err := c.sessions.primaryConn()
	if err != nil {
		return err
	}
	body, err := json.Marshal(patch)
	if err != nil {
		return err
	}
	options := &wherryv1.WriteOptions{FieldManager: "kubelet", Force: kind == wherryv1.PatchType_PATCH_TYPE_APPLY}
	_, err = wherryv1.NewResourcesClient(conn).Patch(ctx,
		&wherryv1.PatchRequest{Target: t, Type: kind, Patch: string(body), Options: options})
	return apierr.FromGRPC(err)
}

// DeleteSlice deletes a ResourceSlice of this node.
func (c *Client) DeleteSlice(ctx context.Context, slice *resourcev1.ResourceSlice) error {
	conn, err := c.sessions.primaryConn()
	if err != nil {
		return err
	}
	_, err = wherryv1.NewResourcesClient(conn).Delete(ctx, &wherryv1.DeleteRequest{
		Target:  &wherryv1.Target{Group: resourcev1.GroupName, Version: "v1", Resource: "resourceslices", Name: slice.Name},
		Options: &wherryv1.DeleteOptions{Uid: string(slice.UID)},
	})
	return apierr.FromGRPC(err)
}

// message is a Kubernetes API object that can be encoded as protobuf.
type message interface {
	Marshal() ([]byte, error)
	Unmarshal([]byte) error
}

// create posts an object to the API as this node, over the connection of the primary session, and
// decodes the answer.
func (c *Client) create(ctx context.Context, t *wherryv1.Target, what, answer message) error {
	conn, err := c.sessions.primaryConn()
	if err != nil {
		return err
	}
	body, err := api.ToAny(what)
	if err != nil {
		return err
	}
	resp, err := wherryv1.NewResourcesClient(conn).Create(ctx, &wherryv1.CreateRequest{Target: t, Object: api.ProtobufObject(body)})
	if err != nil {
		return apierr.FromGRPC(err)
	}
	if err := api.FromAny(resp.GetObject().GetProtobuf(), answer); err != nil {
		return fmt.Errorf("decode the API's response: %w", err)
	}
	return nil
}
