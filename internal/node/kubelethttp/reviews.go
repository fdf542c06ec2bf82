package kubelethttp

import (
	"context"

	"golang.org/x/sync/semaphore"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
)

// maxReviews bounds the concurrent calls of the Reviewer. Anyone can cause them, and they take the API's slots in the node's name.
const maxReviews = 4

// queuedReviewer is a Reviewer whose calls beyond maxReviews wait in order.
type queuedReviewer struct {
	next    Reviewer
	running *semaphore.Weighted
}

// Identify implements Reviewer.
func (q queuedReviewer) Identify(ctx context.Context, certificate []byte) (authenticationv1.UserInfo, error) {
	if err := q.running.Acquire(ctx, 1); err != nil {
		return authenticationv1.UserInfo{}, err
	}
	defer q.running.Release(1)
	return q.next.Identify(ctx, certificate)
}

// ReviewToken implements Reviewer.
func (q queuedReviewer) ReviewToken(ctx context.Context, r *authenticationv1.TokenReview) (*authenticationv1.TokenReview, error) {
	if err := q.running.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer q.running.Release(1)
	return q.next.ReviewToken(ctx, r)
}

// ReviewAccess implements Reviewer.
func (q queuedReviewer) ReviewAccess(
	ctx context.Context, r *authorizationv1.SubjectAccessReview,
) (*authorizationv1.SubjectAccessReview, error) {
	if err := q.running.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer q.running.Release(1)
	return q.next.ReviewAccess(ctx, r)
}
