"""The views of blog.py."""

from django.shortcuts import render
from django.urls import path

urlpatterns = [
    path("post", lambda request: render(request, "post.html", {"title": request.POST["title"]}), name="post")
]
