package cluster

import (
	"context"
	"errors"
	"regexp"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// userName allows no colon, which all names of the cluster's components and service accounts contain.
const userName = `^[a-z0-9][a-z0-9._@-]{0,62}$`

// userRoles has the name of the ClusterRole for each role.
var userRoles = map[wherryv1.UserRole]string{
	wherryv1.UserRole_USER_ROLE_VIEW:  "view",
	wherryv1.UserRole_USER_ROLE_EDIT:  "edit",
	wherryv1.UserRole_USER_ROLE_ADMIN: "admin",
}

func userRole(clusterRole string) wherryv1.UserRole {
	for role, name := range userRoles {
		if name == clusterRole {
			return role
		}
	}
	return wherryv1.UserRole_USER_ROLE_UNSPECIFIED
}

// AddUser implements wherryv1.ClusterServer. It stores the user before the binding, so that an interrupted call leaves no grant
// that ListUsers does not show.
func (s *Server) AddUser(ctx context.Context, r *wherryv1.AddUserRequest) (*wherryv1.AddUserResponse, error) {
	caller, err := s.master(ctx, "add users")
	if err != nil {
		return nil, err
	}
	u := authn.LocalUser{
		Name: r.GetName(), UID: string(uuid.NewUUID()), Role: userRoles[r.GetRole()], Namespace: r.GetNamespace(), Added: s.cfg.Now().UTC(),
	}
	switch {
	case !regexp.MustCompile(userName).MatchString(u.Name):
		return nil, apierr.BadField("name", "%q: must be up to 63 lower case letters, digits and characters of ._@-, "+
			"and begin with a letter or digit", u.Name)
	case u.Name == pki.AdminUser:
		return nil, apierr.BadField("name", "%q is the user of the administrator's kubeconfig; choose another name", u.Name)
	case u.Role == "":
		return nil, apierr.BadField("role", "must be view, edit or admin")
	}
	if r.GetValidateOnly() {
		return &wherryv1.AddUserResponse{}, s.checkNewUser(ctx, caller, u)
	}
	token, write, err := u.Issue()
	if err != nil {
		return nil, apierr.Internal(err)
	}
	revision, err := s.cfg.Store.Commit(ctx, store.Command{Changes: []store.Change{write}})
	if _, taken := errors.AsType[*store.CompareError](err); taken {
		return nil, errUserExists(u.Name)
	} else if err != nil {
		return nil, err
	}
	_, err = s.cfg.As(caller).Create(ctx, binding(u))
	switch kind := apierr.KindOf(err); kind {
	case "":
	case apierr.ErrUnavailable, apierr.ErrTimeout, apierr.ErrServerTimeout: // the binding may exist
		return nil, apierr.New(kind, "grant the role %s: %w; run `wherry user revoke %s`, and add the user again", u.Role, err, u.Name)
	default:
		return nil, errGrant(u, kind, errors.Join(err, s.identities.deleteUser(ctx, u.Name, revision)))
	}
	s.cfg.Log.Info("user added", "user", caller.Name, "name", u.Name, "uid", u.UID, "role", u.Role, "namespace", u.Namespace)
	return &wherryv1.AddUserResponse{Token: token}, nil
}

// checkNewUser returns the error with which adding a user would fail. It changes nothing.
func (s *Server) checkNewUser(ctx context.Context, caller api.User, u authn.LocalUser) error {
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return err
	}
	if _, taken := snap.Get(authn.LocalUserKey(u.Name)); taken {
		return errUserExists(u.Name)
	}
	if err := s.cfg.As(caller).CheckCreate(ctx, binding(u)); err != nil {
		return errGrant(u, apierr.KindOf(err), err)
	}
	return nil
}

func errUserExists(name string) error {
	return apierr.New(apierr.ErrAlreadyExists,
		"user %q already exists; to replace its token or role, run `wherry user revoke %[1]s` first", name)
}

// errGrant returns the error for a binding that was refused. Its namespace is the only part that AddUser has not checked.
func errGrant(u authn.LocalUser, kind apierr.Kind, err error) error {
	return apierr.InField("namespace", apierr.New(kind, "grant the role %s: %w", u.Role, err))
}

// bindingKey returns the key of the binding that grants a user's role.
func bindingKey(u authn.LocalUser) api.Key {
	key := api.Key{Resource: "rolebindings." + rbacv1.GroupName, Namespace: u.Namespace, Name: "wherry:user:" + u.Name}
	if u.Namespace == "" {
		key.Resource = "cluster" + key.Resource
	}
	return key
}

func binding(u authn.LocalUser) api.Object {
	meta := metav1.ObjectMeta{Namespace: u.Namespace, Name: bindingKey(u).Name}
	role := rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: u.Role}
	subjects := []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: u.Name}}
	if u.Namespace == "" {
		return &rbacv1.ClusterRoleBinding{ObjectMeta: meta, RoleRef: role, Subjects: subjects}
	}
	return &rbacv1.RoleBinding{ObjectMeta: meta, RoleRef: role, Subjects: subjects}
}

func (s *identityStore) deleteUser(ctx context.Context, name string, revision uint64) error {
	_, err := s.store.Commit(ctx, store.Command{Changes: []store.Change{
		{Op: store.Delete, Key: authn.LocalUserKey(name), If: store.Cond{Revision: revision}},
	}})
	if _, lost := errors.AsType[*store.CompareError](err); lost {
		return apierr.New(apierr.ErrConflict, "user %q was changed at the same time; check `wherry user list`", name)
	}
	return err
}

// ListUsers implements wherryv1.ClusterServer.
func (s *Server) ListUsers(ctx context.Context, _ *wherryv1.ListUsersRequest) (*wherryv1.ListUsersResponse, error) {
	if _, err := s.master(ctx, "list users"); err != nil {
		return nil, err
	}
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.ListUsersResponse{}
	for r := range snap.Scan(authn.LocalUsers, "", api.Key{}) {
		u, err := authn.DecodeLocalUser(r)
		if err != nil {
			return nil, err
		}
		_, bound := snap.Get(bindingKey(u))
		resp.Users = append(resp.Users,
			&wherryv1.LocalUser{Name: u.Name, Role: userRole(u.Role), Namespace: u.Namespace, CreateTime: prototime.Stamp(u.Added),
				Bound: bound})
	}
	return resp, nil
}

// RevokeUser implements wherryv1.ClusterServer. It deletes the user before the binding, so that no webhook can prevent a revocation.
func (s *Server) RevokeUser(ctx context.Context, r *wherryv1.RevokeUserRequest) (*wherryv1.RevokeUserResponse, error) {
	caller, err := s.master(ctx, "revoke users")
	if err != nil {
		return nil, err
	}
	if r.GetName() == "" {
		return nil, apierr.Required("name")
	}
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	stored, ok := snap.Get(authn.LocalUserKey(r.GetName()))
	if !ok {
		return nil, apierr.New(apierr.ErrNotFound, "user %q not found; `wherry user list` lists the users that can be revoked", r.GetName())
	}
	u, err := authn.DecodeLocalUser(stored)
	if err != nil {
		return nil, err
	}
	key := bindingKey(u)
	if r.GetValidateOnly() {
		return &wherryv1.RevokeUserResponse{}, apierr.IgnoreNotFound(s.cfg.As(caller).Delete(ctx, key, deletion(true)))
	}
	if err := s.identities.deleteUser(ctx, u.Name, stored.Revision); err != nil {
		return nil, err
	}
	s.cfg.Log.Info("user revoked", "user", caller.Name, "name", u.Name, "uid", u.UID)
	if err := s.cfg.As(caller).Delete(ctx, key, metav1.DeleteOptions{}); err != nil && !errors.Is(err, apierr.ErrNotFound) {
		return nil, apierr.New(apierr.KindOf(err), "user %q is revoked, but the binding %s remains; delete it: %w", u.Name, key, err)
	}
	return &wherryv1.RevokeUserResponse{}, nil
}
