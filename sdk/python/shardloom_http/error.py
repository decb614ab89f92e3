"""What is raised to answer at once."""

#: Makes the node discard a request's writes, whatever the response's status.
ROLLBACK_HEADER = "shardloom-rollback"


class HttpError(Exception):
    """An error that becomes the response, with its text as the body. The request's writes are rolled back."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status
