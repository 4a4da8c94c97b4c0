"""Operations that record episodes and derive patterns from them."""
